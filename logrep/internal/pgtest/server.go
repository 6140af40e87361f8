package pgtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"sort"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"mtm"
	"mtm/internal/pgpool"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
)

// Two PostgreSQL servers, origin and member, shared by all tests of the package. Each test makes databases of its own.
var ServerA, pgB *Server

// Main starts the servers, runs a package's tests, checks for leaked goroutines and exits.
func Main(m *testing.M) {
	code := func() int {
		dir, err := os.MkdirTemp("/var/tmp", "logrep")
		if err != nil {
			panic(err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
		if err := startServers(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer ServerA.Stop()
		defer pgB.Stop()
		return m.Run()
	}()
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// Server is a PostgreSQL server on loopback.
type Server struct {
	bin, dir string
	Port     int
	cred     *syscall.Credential
	cmd      *exec.Cmd
	Version  int
}

func pgBin() string {
	if dir := os.Getenv("MTM_PG_BIN"); dir != "" {
		return dir
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	sort.Slice(found, func(i, k int) bool {
		a, _ := strconv.Atoi(filepath.Base(filepath.Dir(found[i])))
		b, _ := strconv.Atoi(filepath.Base(filepath.Dir(found[k])))
		return a > b
	})
	if len(found) == 0 {
		return ""
	}
	return found[0]
}

func startServers(dir string) error {
	cred, err := pgUser(dir)
	if err != nil {
		return err
	}
	ServerA = &Server{bin: pgBin(), dir: filepath.Join(dir, "a"), cred: cred}
	pgB = &Server{bin: pgBin(), dir: filepath.Join(dir, "b"), cred: cred}
	out, err := ServerA.command("initdb", "-A", "trust", "-U", "postgres", "-N", "-E", "UTF8", "--locale=C", "-D", ServerA.dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, out)
	}
	cp := exec.Command("cp", "-a", ServerA.dir, pgB.dir)
	if out, err := cp.CombinedOutput(); err != nil {
		return fmt.Errorf("cp: %w\n%s", err, out)
	}
	for _, s := range []*Server{ServerA, pgB} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		s.Port = l.Addr().(*net.TCPAddr).Port
		_ = l.Close()
		if err := s.Start(); err != nil {
			return err
		}
	}
	return nil
}

// pgUser is whom PostgreSQL runs as: it refuses root.
func pgUser(dir string) (*syscall.Credential, error) {
	if os.Getuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, err
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	if err := os.Chown(dir, uid, gid); err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = filepath.Dir(s.dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.cred, Setpgid: true}
	return cmd
}

// Start starts the server, and waits up to 30 s for it to accept connections.
func (s *Server) Start() error {
	s.cmd = s.command("postgres", "-D", s.dir, "-p", strconv.Itoa(s.Port), "-k", filepath.Dir(s.dir),
		"-c", "listen_addresses=127.0.0.1", "-c", "wal_level=logical", "-c", "max_prepared_transactions=300",
		"-c", "max_connections=300", "-c", "max_replication_slots=150", "-c", "max_wal_senders=30", "-c", "shared_buffers=64MB",
		"-c", "max_wal_size=4GB", "-c", "logging_collector=off", "-c", "log_min_messages=fatal")
	if out, err := s.command("postgres", "--version").Output(); err != nil {
		return err
	} else if major, _ := strconv.Atoi(regexp.MustCompile(`\d+`).FindString(string(out))); major >= 18 { // before, max_replication_slots
		s.cmd.Args = append(s.cmd.Args, "-c", "max_active_replication_origins=150")
	}
	log, err := os.OpenFile(s.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	s.cmd.Stdout, s.cmd.Stderr = log, log
	if err := s.cmd.Start(); err != nil {
		return err
	}
	deadline := time.Now().Add(30 * time.Second)
	for {
		conn, err := pgconn.Connect(context.Background(), s.DSN("postgres"))
		if err == nil {
			s.Version = postgres.ServerVersion(conn)
			return conn.Close(context.Background())
		}
		if time.Now().After(deadline) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Stop ends the server at once, as a crash would.
func (s *Server) Stop() {
	_ = s.cmd.Process.Signal(syscall.SIGQUIT)
	_ = s.cmd.Wait()
}

// DSN is the connection string for database db.
func (s *Server) DSN(db string) string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=%s sslmode=disable", s.Port, db)
}

// TestToken is what the gateway's messages begin with.
const TestToken = "mtm-token-test"

// ownSchema is of package schema what these tests need.
const ownSchema = "CREATE SCHEMA mtm; GRANT USAGE ON SCHEMA mtm TO PUBLIC; " +
	"CREATE TABLE mtm.said (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), prefix text NOT NULL, content text NOT NULL); " +
	"CREATE TABLE mtm.recovered (id bool PRIMARY KEY DEFAULT true, at bigint NOT NULL); " +
	"CREATE FUNCTION mtm.say(prefix text, content text) RETURNS void LANGUAGE sql AS 'INSERT INTO mtm.said (prefix, content) VALUES ($1, $2)'"

// Say is a message of the gateway.
func Say(prefix, content string) string {
	return "SELECT pg_logical_emit_message(true, '" + prefix + "', " + mtm.QuoteLiteral(TestToken+" "+content) + ")"
}

// Node is one database of a test with its session.
type Node struct {
	t    testing.TB
	PG   *Server
	id   mtm.NodeID
	Cfg  postgres.Config
	Conn *pgconn.PgConn
}

var dbSeq int

// DatabaseOptions is what CREATE DATABASE says for the nodes that a test makes.
var DatabaseOptions string

// NewNode creates a database, which is dropped when the test ends.
func NewNode(t testing.TB, pg *Server, id mtm.NodeID) *Node {
	dbSeq++
	db := fmt.Sprintf("t%d_%d", id, dbSeq)
	root, err := pgconn.Connect(t.Context(), pg.DSN("postgres"))
	require.NoError(t, err)
	require.NoError(t, postgres.Run(context.Background(), root, "CREATE DATABASE "+db+DatabaseOptions))
	require.NoError(t, root.Close(t.Context()))
	n := &Node{t: t, PG: pg, id: id}
	n.Cfg = postgres.Config{
		HotWorkers: 16, // whatever this machine has
		DSN:        pg.DSN(db), Node: id, StatusInterval: 50 * time.Millisecond, Slot: "mtm_" + db, RecoverOrigin: "mtm_r_" + db, Spills: NewDirSpills(t), Catalog: catalog.NewCatalog(),
		Genuine: func(token string) bool { return token == TestToken },
		Log:     slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	n.Conn, err = pgconn.Connect(t.Context(), n.Cfg.DSN)
	require.NoError(t, err)
	n.Exec(ownSchema)
	functions, err := os.ReadFile(filepath.Join(moduleRoot(t), "sql/schema/apply.sql"))
	require.NoError(t, err)
	n.Exec(string(functions) + "CREATE FUNCTION mtm.node_tree(cstring) RETURNS pg_node_tree LANGUAGE internal IMMUTABLE STRICT AS 'textin'")
	for _, file := range []string{"runners.sql", "rights.sql"} {
		script, err := os.ReadFile(filepath.Join(moduleRoot(t), "sql/schema", file))
		require.NoError(t, err)
		n.Exec(string(script))
	}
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
		root, err = pgconn.Connect(ctx, pg.DSN("postgres"))
		require.NoError(t, err)
		require.NoError(t, postgres.Run(context.Background(), root, "DROP DATABASE "+db+" WITH (FORCE)"))
		require.NoError(t, root.Close(ctx))
	})
	return n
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

// dropOrigin: origins belong to the server, not to the database.
func dropOrigin(t testing.TB, n *Node) {
	conn, err := n.Cfg.Connect(context.Background(), pgpool.Question, nil)
	require.NoError(t, err)
	defer postgres.CloseConn(conn)
	require.NoError(t, postgres.EndSessions(context.Background(), conn, "application_name = $1", postgres.AppRecover))
	_, err = postgres.Query(context.Background(), conn, "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname = $1", n.Cfg.RecoverOrigin)
	require.NoError(t, err)
}

// Exec runs sql, and fails the test on an error.
func (n *Node) Exec(sql string) {
	n.t.Helper()
	require.NoError(n.t, postgres.Run(context.Background(), n.Conn, sql), sql)
}

// Rows gives a query's result as text, a line per row.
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

// Session is another client of n.
func (n *Node) Session() *pgconn.PgConn {
	conn, err := pgconn.Connect(n.t.Context(), n.Cfg.DSN)
	require.NoError(n.t, err)
	n.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}
