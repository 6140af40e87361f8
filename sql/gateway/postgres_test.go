package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
	"mtm/sql/schema"
)

// pg is the PostgreSQL that all tests of this package share.
var pg = &testpg.Server{
	Settings: []string{"wal_level=logical", "max_prepared_transactions=100", "max_connections=150", "password_encryption='scram-sha-256'", "shared_buffers=64MB"},
	HBA: "host all scrammer all scram-sha-256\nhost all md5er all md5\nhost all plainer all password\n" +
		"host all all all trust\nlocal all all trust\nhost replication all all trust\n",
}

func TestMain(m *testing.M) { testpg.Main(m, setUp, pg) }

func directURL(user string) string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/postgres?sslmode=disable", user, pg.Port)
}

// tables is what most tests write to.
var tables = []string{
	"create table t (id int primary key, v text)",
	"create table child (id int primary key, parent int references t deferrable initially deferred)",
	"create procedure writes_too() language sql as $$ insert into t values (1001, 'p') $$",
	"create function writes() returns int language sql volatile as $$ insert into t values (1000, 'f') on conflict do nothing; select 1 $$",
}

func setUp() error {
	err := pg.Exec("postgres", append(slices.Clone(tables),
		"create role scrammer login superuser password 'secret'",
		"set password_encryption = 'md5'", "create role md5er login password 'secret'", "reset password_encryption",
		"create role plainer login password 'secret'",
		"create sequence seq",
		"create table keyless (a int)",
	)...)
	if err != nil {
		return err
	}
	return installSchema("postgres")
}

// installSchema makes a database that of node 1. Unlike a real node's, it lets direct connections write, as the tests do.
func installSchema(database string) error {
	conn, err := pgx.Connect(bg, fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=disable", pg.Port, database))
	if err != nil {
		return err
	}
	if err = schema.Install(bg, conn, schema.Params{NodeID: 1, Cluster: "test", Nodes: []schema.Node{{ID: 1}}}); err == nil {
		_, err = conn.Exec(bg, "alter database "+database+" reset default_transaction_read_only")
	}
	return errors.Join(err, conn.Close(bg))
}

// fakeCommits is the rest of mtm: every prepared transaction is committed at once, unless a test wants it otherwise.
type fakeCommits struct {
	pool     *side
	seq      atomic.Uint64
	permits  atomic.Int64 // out
	mu       sync.Mutex
	refuse   *mtm.Error // of Admit
	turns    fakeTurns
	catalog  fakeCatalog
	conflict int           // how many of the next Waits say 40001
	hold     chan struct{} // if not nil, Wait blocks until it is closed or Cancel comes
	waits    chan mtm.GID  // if not nil, told when Wait begins
	failed   []*mtm.Error  // of Prepared
	unknown  int           // of Prepared
	held     sync.Map      // gids of Held
	gone     sync.Map      // gids of Gone
	waited   []string
	canceled map[mtm.GID]chan struct{}   // of Cancel
	ages     []uint64                    // of Permit
	onPermit func(context.Context) error // if not nil, asked first
}

func (f *fakeCommits) Admit(context.Context, bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.refuse != nil {
		return f.refuse
	}
	return nil
}

func (f *fakeCommits) Refused() *mtm.Error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.refuse
}

func (f *fakeCommits) setRefuse(e *mtm.Error) {
	f.mu.Lock()
	f.refuse = e
	f.mu.Unlock()
}

func (f *fakeCommits) PermitOrder(ctx context.Context, age uint64, _ mtm.Order) (mtm.GID, error) {
	return f.Permit(ctx, age)
}

func (f *fakeCommits) Warm(context.Context)          { f.catalog.defines.Store(true) }
func (*fakeCommits) OutageGrace() time.Duration      { return 0 }
func (*fakeCommits) LoginsHang() bool                { return false }
func (*fakeCommits) DiskFull() *mtm.Error            { return nil }
func (*fakeCommits) AwaitRoom(context.Context, bool) {}

func (f *fakeCommits) Permit(ctx context.Context, age uint64) (mtm.GID, error) {
	f.mu.Lock()
	f.ages = append(f.ages, age)
	ask := f.onPermit
	f.mu.Unlock()
	if ask != nil {
		if err := ask(ctx); err != nil {
			return mtm.GID{}, err
		}
	}
	f.permits.Add(1)
	return mtm.GID{Origin: 1, Gen: 1, Seq: f.seq.Add(1)}, nil
}

func (f *fakeCommits) Announce(mtm.GID) {}

func (f *fakeCommits) Prepared(gid mtm.GID, err *mtm.Error, unknown bool) {
	f.permits.Add(-1)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.failed = append(f.failed, err)
	}
	if unknown {
		f.unknown++
	}
}

// Held has the session commit at once, unless it is to lose.
func (f *fakeCommits) Held(gid mtm.GID, _ uint64, obey func(api.Order)) {
	f.Prepared(gid, nil, false)
	f.held.Store(gid, true)
	obey(api.OrderConfirm)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.conflict > 0 {
		obey(api.OrderAbort)
		return
	}
	obey(api.OrderCommit)
}

func (f *fakeCommits) Obeyed(gid mtm.GID, done api.Order) {}

func (f *fakeCommits) Gone(gid mtm.GID, xid uint64, rolledBack bool) { f.gone.Store(gid, true) }

func (f *fakeCommits) cancelOf(gid mtm.GID) chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.canceled[gid] == nil {
		f.canceled[gid] = make(chan struct{})
	}
	return f.canceled[gid]
}

func (f *fakeCommits) Cancel(gid mtm.GID) {
	c := f.cancelOf(gid)
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-c:
	default:
		close(c)
	}
}

func (f *fakeCommits) Wait(ctx context.Context, gid mtm.GID) *mtm.Error {
	f.mu.Lock()
	conflict := f.conflict > 0
	if conflict {
		f.conflict--
	}
	hold, waits := f.hold, f.waits
	f.waited = append(f.waited, gid.String())
	f.mu.Unlock()
	verb := "COMMIT PREPARED"
	var failure *mtm.Error
	if waits != nil {
		waits <- gid
	}
	if hold != nil {
		select {
		case <-hold:
		case <-f.cancelOf(gid):
			verb, failure = "ROLLBACK PREPARED", &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to user request"}
		case <-ctx.Done():
			return mtm.Unknown(gid, "shutdown")
		}
	}
	if conflict {
		verb, failure = "ROLLBACK PREPARED", mtm.Conflict("node 2 said so")
	}
	defer f.catalog.committed()
	if _, open := f.held.Load(gid); open {
		if _, gone := f.gone.Load(gid); gone {
			return mtm.Conflict("its session ended it")
		}
		return failure
	}
	if _, err := f.pool.Exec(context.Background(), gid.SQL(verb)); err != nil {
		return &mtm.Error{Code: "XX000", Msg: err.Error()}
	}
	return failure
}

// harness is a gateway in front of the shared PostgreSQL.
type harness struct {
	*Server
	fake   *fakeCommits
	access atomic.Pointer[hba.Access]
	addr   string
	port   int
}

var gens atomic.Uint64

// side is a few connections straight to PostgreSQL.
type side struct{ conns chan *pgx.Conn }

func newSide(t testing.TB, n int) *side {
	s := &side{conns: make(chan *pgx.Conn, n)}
	for range n {
		conf, err := pgx.ParseConfig(directURL("postgres"))
		require.NoError(t, err)
		conf.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
		conn, err := pgx.ConnectConfig(context.Background(), conf)
		require.NoError(t, err)
		s.conns <- conn
	}
	return s
}

func (s *side) Exec(ctx context.Context, text string) (pgconn.CommandTag, error) {
	conn := <-s.conns
	defer func() { s.conns <- conn }()
	return conn.Exec(ctx, text)
}

func (s *side) number(ctx context.Context, text string) (n int, err error) {
	conn := <-s.conns
	defer func() { s.conns <- conn }()
	err = conn.QueryRow(ctx, text).Scan(&n)
	return n, err
}

func (s *side) close() {
	for range cap(s.conns) {
		(<-s.conns).Close(context.Background())
	}
}

func start(t testing.TB, change ...func(*Config)) *harness {
	pool := newSide(t, 8)
	fake := &fakeCommits{pool: pool, canceled: make(map[mtm.GID]chan struct{})}
	fake.seq.Store(gens.Add(1) << 32)
	h := &harness{fake: fake}
	h.SetAccess(hba.Access{})
	c := h.config()
	for _, f := range change {
		f(&c)
	}
	srv, err := New(c)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		require.NoError(t, <-done)
		require.Zero(t, fake.permits.Load(), "a permit was not given back")
		left, err := pool.number(context.Background(), "select count(*) from pg_prepared_xacts")
		require.NoError(t, err)
		if left != 0 {
			conn := <-pool.conns
			rows, _ := conn.Query(context.Background(), "select gid || ' ' || prepared || ' now ' || now() from pg_prepared_xacts")
			gids, err := pgx.CollectRows(rows, pgx.RowTo[string])
			t.Errorf("prepared transactions are left: %v %v; failed: %v; waited: %v", gids, err, fake.failed, fake.waited)
			pool.conns <- conn
		}
		pool.close()
	})
	addr := srv.listeners[0].Addr().(*net.TCPAddr)
	h.Server, h.addr, h.port = srv, addr.String(), addr.Port
	return h
}

// startUnaware starts a gateway that has read the catalog before writes() was created, by a commit that is still settling. A call of it looks
// like a read.
func startUnaware(t testing.TB) *harness {
	h := start(t, func(c *Config) { c.Catalog, c.CatalogLog = func() any { return 0 }, settlingLog{} })
	require.NoError(t, pg.Exec("postgres", "alter function writes rename to aside"))
	require.False(t, h.main.catalog.Current().Outdated())
	require.NoError(t, pg.Exec("postgres", "alter function aside rename to writes"))
	return h
}

func (h *harness) url(user string) string {
	return fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable", user, h.addr)
}

// connect opens a session through the gateway. mode is one of pgx's.
func (h *harness) connect(t testing.TB, mode pgx.QueryExecMode) *pgx.Conn {
	conf, err := pgx.ParseConfig(h.url("postgres"))
	require.NoError(t, err)
	conf.DefaultQueryExecMode = mode
	conn, err := pgx.ConnectConfig(context.Background(), conf)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// later runs a statement in conn, which is to wait for something; what comes of it is told when it ends.
func later(conn *pgx.Conn, sql string, args ...any) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(bg, sql, args...)
		done <- err
	}()
	return done
}

// onlyPID is the PostgreSQL process of the one session there is.
func (h *harness) onlyPID(t testing.TB) (pid int32) {
	require.Eventually(t, func() bool {
		h.Server.mu.Lock()
		defer h.Server.mu.Unlock()
		for pid = range h.sessions {
		}
		return len(h.sessions) == 1
	}, time.Minute, time.Millisecond)
	return pid
}

// execIn runs statements in conn, for what comes of them.
func execIn(conn *pgx.Conn) func(sql string) error {
	return func(sql string) error {
		_, err := conn.Exec(bg, sql)
		return err
	}
}

// replaceFunction gives a function of schema mtm another definition until the test ends.
func (h *harness) replaceFunction(t testing.TB, name, definition string) {
	h.run(t, fmt.Sprintf("alter function mtm.%s rename to aside; create function mtm.%[1]s %s", name, definition),
		fmt.Sprintf("drop function mtm.%s; alter function mtm.aside rename to %[1]s", name))
}

// fresh empties the tables.
func fresh(t testing.TB, h *harness) {
	_, err := h.fake.pool.Exec(context.Background(), "truncate t, child")
	require.NoError(t, err)
}

// direct asks PostgreSQL itself for one number.
func (h *harness) direct(t testing.TB, text string) int {
	n, err := h.fake.pool.number(context.Background(), text)
	require.NoError(t, err)
	return n
}

func now() uint64 { return uint64(time.Now().UnixMicro()) }
