package matrix

import (
	"context"
	_ "embed"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// database is the one in which the samples run.
const database = "app"

//go:embed testdata/snapshot.sql
var snapshotSQL string

// side has the sessions through which a cell reaches the plain server, or the cluster's first node.
type side struct {
	admin *pgx.Conn
	roles map[role]*pgx.Conn
	port  string
}

// observer reads one server's state on a direct connection.
type observer struct {
	db *pgx.Conn
	// gateway, if not nil, is a session of the node's gateway. A read there waits until the node has every acknowledged commit.
	gateway *pgx.Conn
}

// servers are a cluster and the plain server.
type servers struct {
	plain, cluster side
	reference      observer
	nodes          []observer
	members        []*testcluster.Node
}

func startServers(t *testing.T, nodes int, replicated scope, labelProvider string) *servers {
	settings := []string{"jit=off", "allow_in_place_tablespaces=on", "session_preload_libraries=" + labelProvider}
	plain := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true, Database: database, Settings: settings}).Node(1)
	options := testcluster.Options{Nodes: nodes, NoProxy: true, QuickRejoin: true, Database: database, Settings: settings}
	if replicated == allDatabases {
		options.Database, options.AllDatabases = "", true
	}
	cluster := testcluster.Start(t, options)
	if replicated == allDatabases {
		cluster.Node(1).Psql("CREATE DATABASE " + database)
		cluster = cluster.In(database)
	}

	const tablespace = "CREATE TABLESPACE space LOCATION ''"
	s := &servers{plain: newSide(t, plain.PgURL()), cluster: newSide(t, cluster.Node(1).URL()), members: cluster.Nodes()}
	for _, sql := range []string{tablespace, "ALTER TABLESPACE space OWNER TO ordinary"} {
		require.NoError(t, send(t.Context(), s.plain.admin, sql))
		for _, n := range cluster.Nodes() {
			n.Psql(sql)
		}
	}
	s.reference = newObserver(t, plain.PgURL(), nil)
	for _, n := range cluster.Nodes() {
		s.nodes = append(s.nodes, newObserver(t, n.PgURL(), n.Connect()))
	}
	return s
}

func connect(t *testing.T, url string, user role, searchPath string) *pgx.Conn {
	config, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	if config.RuntimeParams["search_path"] = searchPath; user != "" {
		config.User = string(user)
	}
	db, err := pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close(context.Background()) }) // the server may be gone
	return db
}

func newSide(t *testing.T, url string) side {
	admin := connect(t, url, "", "s")
	require.NoError(t, send(t.Context(), admin, "CREATE ROLE ordinary LOGIN CREATEROLE CREATEDB; CREATE ROLE chief LOGIN SUPERUSER; ALTER DATABASE app OWNER TO ordinary"))
	s := side{admin: admin, roles: map[role]*pgx.Conn{ordinary: connect(t, url, ordinary, "s"), superuser: connect(t, url, superuser, "s")}}
	require.NoError(t, admin.QueryRow(t.Context(), "SHOW port").Scan(&s.port))
	return s
}

func (s side) expand(c cell, sql string) string {
	return strings.NewReplacer("{me}", string(c.role), "{port}", s.port).Replace(sql)
}

func send(ctx context.Context, db *pgx.Conn, sql string) error {
	_, err := db.PgConn().Exec(ctx, sql).ReadAll()
	return err
}

// administer sends requests that must succeed.
func (s side) administer(t *testing.T, c cell, requests []string) {
	t.Helper()
	for _, sql := range requests {
		require.NoError(t, send(t.Context(), s.admin, s.expand(c, sql)), sql)
	}
}

// run sends the cell's requests up to the first that fails, and ends an open block. It returns that error, or one with an empty code.
func (s side) run(t *testing.T, c cell) *pgconn.PgError {
	t.Helper()
	db := s.roles[c.role]
	_, requests := c.wrap()
	var err error
	for _, sql := range slices.Concat(c.before, requests, c.after) {
		if err = send(t.Context(), db, s.expand(c, sql)); err != nil {
			break
		}
	}
	if db.PgConn().TxStatus() != 'I' {
		err = errors.Join(err, send(t.Context(), db, "COMMIT"))
	}
	answer := &pgconn.PgError{}
	if err != nil {
		require.ErrorAs(t, err, &answer)
	}
	return answer
}

func newObserver(t *testing.T, url string, gateway *pgx.Conn) observer {
	db := connect(t, url, "", "pg_catalog")
	var query string
	require.NoError(t, db.QueryRow(t.Context(), snapshotSQL).Scan(&query))
	_, err := db.Prepare(t.Context(), "snapshot", query)
	require.NoError(t, err)
	return observer{db, gateway}
}

var (
	ofMtm    = regexp.MustCompile(`\bmtm(\b|_)`)
	numbered = regexp.MustCompile(`(pg_toast_temp|pg_toast|pg_temp|ConstraintTrigger_.|port)[_=]\d+`)
)

// state is the sorted lines of testdata/snapshot.sql, without mtm's own objects and the numbers in generated names and of ports.
type state []string

func (o observer) state(t *testing.T) state {
	t.Helper()
	if o.gateway != nil {
		require.NoError(t, send(t.Context(), o.gateway, "SELECT FROM pg_am"))
	}
	rows, _ := o.db.Query(t.Context(), "snapshot") // CollectRows has the error
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	lines = slices.DeleteFunc(lines, ofMtm.MatchString)
	for i, line := range lines {
		lines[i] = numbered.ReplaceAllString(line, "$1")
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// without returns the lines that other lacks.
func (s state) without(other state) state {
	return slices.DeleteFunc(slices.Clone(s), func(line string) bool { _, found := slices.BinarySearch(other, line); return found })
}
