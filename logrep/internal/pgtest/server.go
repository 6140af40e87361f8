package pgtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testpg"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/logrep/slots"
)

// ServerA and pgB are the PostgreSQL servers of the origin and the member. All tests of a package share them, each with its own databases.
var ServerA, pgB = &testpg.Server{Settings: settings}, &testpg.Server{Settings: settings}

var settings = []string{
	"wal_level=logical", "max_prepared_transactions=300", "max_connections=300", "max_replication_slots=150", "max_wal_senders=30",
	"shared_buffers=64MB", "max_wal_size=4GB", "log_min_messages=fatal",
}

// Main starts the servers, runs a package's tests, checks for leaked goroutines and exits.
func Main(m *testing.M) { testpg.Main(m, nil, ServerA, pgB) }

// TestToken is the token that authenticates the gateway's logical messages in these tests.
const TestToken = "mtm-token-test"

// ownSchema creates a minimal stand-in for the parts of schema mtm that these tests need.
const ownSchema = "CREATE SCHEMA mtm; GRANT USAGE ON SCHEMA mtm TO PUBLIC; " +
	"CREATE TABLE mtm.said (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), prefix text NOT NULL, content text NOT NULL); " +
	"CREATE TABLE mtm.recovered (id bool PRIMARY KEY DEFAULT true, at bigint NOT NULL); " +
	"CREATE FUNCTION mtm.text_encoding() RETURNS name LANGUAGE sql RETURN 'UTF8'; " +
	"CREATE FUNCTION mtm.say(prefix text, content text) RETURNS void LANGUAGE sql AS 'INSERT INTO mtm.said (prefix, content) VALUES ($1, $2)'"

// Say returns a statement that emits a logical message as the gateway would: with a token (TestToken) that tells it from a client's forgery.
func Say(prefix, content string) string {
	return "SELECT pg_logical_emit_message(true, '" + prefix + "', " + mtm.QuoteLiteral(TestToken+" "+content) + ")"
}

// Node is one database of a test with its session.
type Node struct {
	t    testing.TB
	PG   *testpg.Server
	id   mtm.NodeID
	Cfg  logrep.Config
	Conn *pgconn.PgConn
}

var dbSeq int

// DatabaseOptions is appended to the CREATE DATABASE statement of the template from which NewNode creates its databases.
var DatabaseOptions string

// NewNode creates a database, which is dropped when the test ends.
func NewNode(t testing.TB, pg *testpg.Server, id mtm.NodeID) *Node {
	dbSeq++
	db := fmt.Sprintf("t%d_%d", id, dbSeq)
	require.NoError(t, pg.Exec("postgres", "CREATE DATABASE "+db+" STRATEGY file_copy TEMPLATE "+template(t, pg)))
	n := &Node{t: t, PG: pg, id: id}
	n.Cfg = logrep.Config{
		HotWorkers: 16, // fixed, so that tests do not depend on the machine
		DSN:        pg.DSN(db), Node: id, StatusInterval: 50 * time.Millisecond, Slot: "mtm_" + db, RecoverOrigin: "mtm_r_" + db, Spills: NewDirSpills(t), Catalog: nodestate.NewCatalog(),
		Proves: func(proof, _ string) bool { return proof == TestToken },
		Log:    slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	var err error
	n.Conn, err = pgconn.Connect(t.Context(), n.Cfg.DSN)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx := context.Background()
		_ = n.Conn.Close(ctx)
		require.NoError(t, slots.DropSlot(ctx, n.Cfg))
		dropOrigin(t, n)
		root, err := pgconn.Connect(ctx, pg.DSN(db))
		require.NoError(t, err)
		gids, err := postgres.Query(ctx, root, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")
		require.NoError(t, err)
		for _, g := range gids {
			require.NoError(t, postgres.Run(context.Background(), root, "ROLLBACK PREPARED '"+string(g[0])+"'"))
		}
		require.NoError(t, root.Close(ctx))
		require.NoError(t, pg.Exec("postgres", "DROP DATABASE "+db+" WITH (FORCE)"))
	})
	return n
}

type templateKey struct {
	server  *testpg.Server
	options string
}

var templates = map[templateKey]string{}

// template returns the name of a template database with the current DatabaseOptions and the needed parts of schema mtm. The first call creates
// it.
func template(t testing.TB, pg *testpg.Server) string {
	key := templateKey{pg, DatabaseOptions}
	if name, made := templates[key]; made {
		return name
	}
	scripts := []string{ownSchema, "SET check_function_bodies = off"} // some routines refer to objects that these tests do not install
	for _, file := range []string{"words.sql", "apply.sql", "runners.sql", "rights.sql", "snapshot.sql", "exact.sql", "derive.sql"} {
		script, err := os.ReadFile(filepath.Join(moduleRoot(t), "sql/schema", file))
		require.NoError(t, err)
		scripts = append(scripts, string(script))
	}
	scripts = append(scripts, `CREATE EVENT TRIGGER "!mtm_derive" ON ddl_command_end EXECUTE FUNCTION mtm.on_derive(); ALTER EVENT TRIGGER "!mtm_derive" ENABLE ALWAYS;
		CREATE EVENT TRIGGER "!mtm_derive_start" ON ddl_command_start EXECUTE FUNCTION mtm.on_derive(); ALTER EVENT TRIGGER "!mtm_derive_start" ENABLE ALWAYS`)
	name := fmt.Sprintf("with_schema_%d", len(templates))
	require.NoError(t, pg.Exec("postgres", "CREATE DATABASE "+name+DatabaseOptions))
	require.NoError(t, pg.Exec(name, scripts...))
	templates[key] = name
	return name
}

// moduleRoot is the nearest directory above the test's own that has a go.mod.
func moduleRoot(t testing.TB) string {
	dir, err := os.Getwd()
	require.NoError(t, err)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// dropOrigin drops the replication origin of n's recovery. Origins belong to the server, so dropping the database would leave it behind.
func dropOrigin(t testing.TB, n *Node) {
	conn, err := n.Cfg.Connect(context.Background(), pgpool.Question, nil)
	require.NoError(t, err)
	defer postgres.CloseConn(conn)
	require.NoError(t, postgres.EndSessions(context.Background(), conn, "application_name = $1", postgres.AppRecover))
	_, err = postgres.Query(context.Background(), conn, "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname IN ($1, $2)",
		n.Cfg.RecoverOrigin, n.Cfg.OthersOrigin())
	require.NoError(t, err)
}

// Exec runs sql, and fails the test on an error.
func (n *Node) Exec(sql string) {
	n.t.Helper()
	require.NoError(n.t, postgres.Run(context.Background(), n.Conn, sql), sql)
}

// Rows returns a query's result as text, with one string for each row.
func (n *Node) Rows(sql string) []string {
	n.t.Helper()
	res, err := n.Conn.Exec(context.Background(), sql).ReadAll()
	require.NoError(n.t, err, sql)
	var out []string
	for _, row := range res[len(res)-1].Rows {
		line := ""
		for _, v := range row {
			if v == nil {
				line += "|NULL"
			} else {
				line += "|" + string(v)
			}
		}
		out = append(out, line)
	}
	return out
}

type testWriter struct{ t testing.TB }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Log(string(b[:len(b)-1]))
	return len(b), nil
}

// DirSpills keeps spill files in a directory.
type DirSpills struct {
	t   testing.TB
	dir string
}

// NewDirSpills uses a temporary directory of the test.
func NewDirSpills(t testing.TB) *DirSpills { return &DirSpills{t: t, dir: t.TempDir()} }

type dirSpill struct {
	*os.File
	owner *DirSpills
}

func (d *DirSpills) Create() (payload.SpillWriter, error) {
	f, err := os.CreateTemp(d.dir, "spill")
	return &dirSpill{f, d}, err
}

func (d *DirSpills) Open(name string) (io.ReadSeekCloser, error) {
	return os.Open(filepath.Join(d.dir, name))
}

// Count is the number of spill files.
func (d *DirSpills) Count() int {
	found, err := os.ReadDir(d.dir)
	require.NoError(d.t, err)
	return len(found)
}

func (s *dirSpill) Name() string  { return filepath.Base(s.File.Name()) }
func (s *dirSpill) Commit() error { return s.Close() }
func (s *dirSpill) Abort() error {
	_ = s.Close()
	return os.Remove(s.File.Name())
}

// Session opens another connection to n's database, which is closed when the test ends.
func (n *Node) Session() *pgconn.PgConn {
	conn, err := pgconn.Connect(n.t.Context(), n.Cfg.DSN)
	require.NoError(n.t, err)
	n.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}
