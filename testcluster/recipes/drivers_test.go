package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"
)

// addTen runs an application that adds 10 to a tally, while node 2 adds 1.
func (m *recipe) addTen(interpreter, manual, file string) {
	m.c.Node(1).Psql("SET ROLE app; DROP TABLE IF EXISTS tally; CREATE TABLE tally (id int PRIMARY KEY, n int); INSERT INTO tally VALUES (1, 0)")
	m.runApplication(interpreter, manual, file)
	m.requireOnAll("11", "SELECT n FROM tally")
}

// snippet returns the blocks of a client's section in drivers.md.
func (m *recipe) snippet(client, language string) string {
	blocks := blocksOf(m.t, "drivers.md", language)[client]
	require.NotEmpty(m.t, blocks, "%s blocks for %s", language, client)
	return strings.Join(blocks, "")
}

// conninfo is hostsOf for libpq's connection string, in which a list has no quotes.
func (m *recipe) conninfo(text string) string {
	return strings.NewReplacer(`port="`, "port=", `" dbname`, " dbname").Replace(m.hostsOf(text))
}

func useJDBC(m *recipe) {
	const jar = "/usr/share/java/postgresql.jar"
	_, err := os.Stat(jar)
	m.needs("JDBC", err == nil && exec.Command("java", "--describe-module", "jdk.compiler").Run() == nil)
	url := strings.TrimSpace(m.snippet("JDBC", "text"))
	for _, n := range m.c.Nodes() {
		url = strings.Replace(url, fmt.Sprintf("db%d:5433", n.ID), "127.0.0.1:"+m.port(n.URL()), 1)
	}
	head := fmt.Sprintf("import java.sql.*; import java.util.concurrent.*;\npublic class App {\nstatic final String URL = %q;\n", url)
	m.addTen("java -cp "+jar, head+m.snippet("JDBC", "java"), "App.java")
}

func usePgx(m *recipe) {
	module, err := filepath.Abs("../..")
	require.NoError(m.t, err)
	m.shim("go-run", fmt.Sprintf(`cp "$1" main.go && go -C '%s' run "$PWD/main.go" "$2"`, module))
	head := fmt.Sprintf(`package main
import ("context"; "errors"; "fmt"; "math/rand/v2"; "os"; "os/exec"; "time")
import ("github.com/jackc/pgx/v5"; "github.com/jackc/pgx/v5/pgconn"; "github.com/jackc/pgx/v5/pgxpool")
const settings = %q
`, m.conninfo(m.snippet("pgx", "text")))
	m.addTen("go-run", head+m.snippet("pgx", "go"), "pgx_app.go.txt")
}

func usePsycopg(m *recipe) {
	const python = "/usr/bin/python3"
	m.needs("psycopg", exec.Command(python, "-c", "import psycopg").Run() == nil)
	m.addTen(python, "import psycopg\n"+m.conninfo(m.snippet("psycopg", "python")), "psycopg_app.py")
}

// useNodePostgres has node 1 in the place of the balancer.
func useNodePostgres(m *recipe) {
	modules := os.Getenv("MTM_NODE_PATH")
	m.needs("node-postgres", modules != "")
	local := strings.NewReplacer("10.0.0.5", "127.0.0.1", "5432", m.port(m.c.Node(1).URL()))
	m.addTen("NODE_PATH='"+modules+"' node", local.Replace(m.snippet("node-postgres", "js")), "node_app.js")
}
