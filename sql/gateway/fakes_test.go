package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
	"mtm/sql/statement"
)

// This file stands in for the rest of mtmd, as on the only node of a cluster. A test replaces the parts that it is about.

const retries = 5 // the default of the setting retry_autocommit

// config is a complete Config for the shared PostgreSQL.
func (h *harness) config() Config {
	var alone loneNode
	locks := newAdvisoryManager()
	return Config{
		Listen: []string{"127.0.0.1:0"}, Backend: fmt.Sprintf("127.0.0.1:%d", pg.Port), Database: "postgres", Node: 1,
		Databases: alone, Founder: alone, Router: newLoneRouter(), Readers: loneReaders{}, RetryAutocommit: retries,
		Access:       func() hba.Access { return *h.access.Load() },
		Excluded:     func(string) bool { return true },
		Defaults:     func() api.ClusterDefaults { return api.ClusterDefaults{} },
		Feeds:        func(context.Context, statement.Replication) *mtm.Error { return nil },
		AwaitWinner:  func(context.Context, mtm.Winner) error { return errNoPeer },
		Pacer:        func(func() bool) Pacer { return func(int) {} },
		ClusterLocks: func() bool { return false },
		WatchSettings: func(context.Context) (api.ShareSettings, *mtm.Error) {
			return func(context.Context) (bool, *mtm.Error) { return true, nil }, nil
		},
		Token:    func() string { return mtm.TokenPrefix },
		Cancel:   func(int32) error { return errors.New("only a cancel request reaches the process") },
		Ending:   func() {},
		Previous: Previous{Deals: func() bool { return true }},
		DatabaseConfig: DatabaseConfig{
			Commits: h.fake, LargeObjects: alone, Channels: newFakeChannels(), CatalogLog: forgetfulLog{}, Locks: locks, OtherLocks: locks,
			Rows: alone, RowPeers: loneLocker{}, Certifier: alone, Indexes: fakeIndexes{h.fake.pool}, Numbers: alone, Teller: alone, Heads: alone,
			Log:           slog.New(slog.DiscardHandler),
			Connect:       func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, directURL("postgres")) },
			Catalog:       func() any { return h.fake.catalog.version.Load() },
			Audit:         func(context.Context, uint32) (bool, error) { return false, nil },
			Quarantined:   func(bool) *mtm.Error { return nil },
			StorageError:  func(error) {},
			Asked:         func() {},
			Reserve:       func(int32) api.Reservation { return alone },
			OldestUser:    func(context.Context, []mtm.TableName) time.Duration { return 0 },
			Reindex:       func(context.Context, api.Reindex) []*mtm.Error { return nil },
			ReindexFailed: func() {},
			Analyze:       func(context.Context, api.Analyze) []*mtm.Error { return nil },
			Writer:        func() api.Writer { return api.Writer{Leads: true} },
		},
	}
}

// SetAccess gives new connections these rules, and a minute to log in unless they say otherwise.
func (h *harness) SetAccess(a hba.Access) {
	if a.StartupTimeout == 0 {
		a.StartupTimeout = time.Minute
	}
	h.access.Store(&a)
}

// fakeCatalog is DatabaseConfig.Catalog without a write-ahead log. It moves when a client's DDL commits, and when a test changes the database.
type fakeCatalog struct {
	version atomic.Int64
	defines atomic.Bool // a client has begun DDL since the last commit
}

func (c *fakeCatalog) committed() {
	if c.defines.Swap(false) {
		c.version.Add(1)
	}
}

// forgetfulLog is a CatalogLog that has always lost some changes, so the gateway reads all objects whenever DatabaseConfig.Catalog differs.
type forgetfulLog struct{}

func (forgetfulLog) Flush(context.Context) error { return nil }
func (forgetfulLog) Mark() mtm.CatalogMark       { return 0 }
func (forgetfulLog) Settling() bool              { return false }

func (forgetfulLog) Since(mtm.CatalogMark) ([]mtm.CatalogChange, mtm.CatalogMark, bool) {
	return nil, 0, false
}

// settlingLog is a forgetfulLog on a node that is always committing some DDL.
type settlingLog struct{ forgetfulLog }

func (settlingLog) Settling() bool { return true }

var errNoPeer = &mtm.Error{Code: mtm.CodeNotSupported, Msg: "the test has no other node"}

// loneNode has one replicated database, and no peer to wait for, to tell or to conflict with.
type loneNode struct{}

// Databases and Founder.
func (loneNode) Find(context.Context, string) (*Database, *mtm.Error)        { return nil, nil }
func (loneNode) Names(context.Context) ([]string, *mtm.Error)                { return nil, nil }
func (loneNode) Concerns() bool                                              { return false }
func (loneNode) Run(context.Context, api.DatabaseCommand) (bool, *mtm.Error) { return false, nil }
func (loneNode) Shed(int) int                                                { return 0 }
func (loneNode) OwnsRole(string) bool                                        { return false }
func (loneNode) Clusterless() bool                                           { return false }
func (loneNode) InitCluster(context.Context, string, []string) *mtm.Error    { return errNoPeer }

func (loneNode) Enter(context.Context, *Database, string, int32) (func(), *mtm.Error) {
	return func() {}, nil
}

// LargeObjects.
func (loneNode) MissedLargeObjects() bool { return false }

func (loneNode) LargeObjects(context.Context, uint32) (func(context.Context) (string, error), error) {
	return nil, nil
}

// Reservation.
func (loneNode) Lock(context.Context, int, []mtm.TableLock, bool) *mtm.Error { return nil }
func (loneNode) Bind(mtm.GID)                                                {}
func (loneNode) Keep(int)                                                    {}

// Rows.
func (loneNode) Locked(context.Context, mtm.LockSpan) (mtm.TakenRows, error) {
	return mtm.TakenRows{Whole: true}, nil
}

func (loneNode) At(context.Context, mtm.RowPlace) (_ mtm.LockedRow, found bool) {
	return mtm.LockedRow{}, false
}
func (loneNode) Queue(int32, mtm.LockedRow) func() { return func() {} }

func (loneNode) Search(context.Context, mtm.LockedRow, uint32, []mtm.RowID) ([]mtm.LockedRow, error) {
	return nil, nil
}

func (loneNode) Try(_ context.Context, _ int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, _ *mtm.Error) {
	return rows, nil, nil
}

func (loneNode) Occupy(context.Context, int32, []mtm.LockedRow) (func() bool, error) {
	return func() bool { return false }, nil
}

func (loneNode) Await(context.Context, int32, mtm.LockedRow) *mtm.Error { return nil }
func (loneNode) Release(int32, []mtm.LockedRow, mtm.GID)                {}

// Certifier.
func (loneNode) Mark() uint64                                         { return 0 }
func (loneNode) Certify(mtm.GID, uint64, mtm.Access, []mtm.GID)       {}
func (loneNode) Abort(mtm.GID, *mtm.Error)                            {}
func (loneNode) Claims(mtm.GID, uint64, []mtm.GID) (string, string)   { return "", "" }
func (loneNode) CheckSnapshot(uint64, []mtm.GID) (uint64, *mtm.Error) { return 0, nil }
func (loneNode) CheckReport(uint64) *mtm.Error                        { return nil }

// Numbers, Heads and Teller.
func (loneNode) Short(context.Context, string, string) bool          { return false }
func (loneNode) Refill(context.Context)                              {}
func (loneNode) Spent(seqhead.Head) bool                             { return false }
func (loneNode) Use(context.Context, []seqhead.Head) func()          { return func() {} }
func (loneNode) Returned(context.Context, []uint32) seqhead.Returned { return seqhead.Returned{} }

func (loneNode) Tell([]uint32, bool) <-chan struct{} {
	told := make(chan struct{})
	close(told)
	return told
}

// fakeIndexes builds no index, which a small table does not need.
type fakeIndexes struct{ pool *side }

func (fakeIndexes) Build(context.Context, api.HiddenIndex) (func(), *mtm.Error) {
	return nil, errNoPeer
}

func (f fakeIndexes) Drop(ctx context.Context, x api.HiddenIndex) {
	_, err := f.pool.Exec(ctx, `do $$ declare i regclass; begin
		for i in select index from mtm.hidden_indexes() where id = '`+x.ID+`' loop execute format('drop index %s', i); end loop; end $$`)
	if err != nil {
		panic(err)
	}
}

// loneReaders never lags.
type loneReaders struct{}

func (loneReaders) Enter() bool                   { return false }
func (loneReaders) Leave()                        {}
func (loneReaders) CatchUp(context.Context) error { return nil }

// loneLocker has no peers.
type loneLocker struct{}

func (loneLocker) Upgraded() bool                                           { return true }
func (loneLocker) Join(context.Context) *mtm.Error                          { return nil }
func (loneLocker) HeldElsewhere(context.Context, mtm.LockedRow) []mtm.RowID { return nil }
func (loneLocker) GoFirst(context.Context, int32, mtm.LockedRow)            {}
func (loneLocker) Precedences() []api.Precedence                            { return nil }

// loneRouter is always the leader. It is also the listener for relayed clients, of which none comes.
type loneRouter struct {
	closed chan struct{}
	close  func()
}

func newLoneRouter() loneRouter {
	closed := make(chan struct{})
	return loneRouter{closed, sync.OnceFunc(func() { close(closed) })}
}

func (loneRouter) Route(ctx context.Context) (Route, *mtm.Error) {
	return Route{Term: context.WithoutCancel(ctx), Done: func() {}}, nil
}

func (loneRouter) Cancel([]byte)             {}
func (r loneRouter) Forwarded() net.Listener { return r }
func (loneRouter) Addr() net.Addr            { return &net.UnixAddr{} }

func (r loneRouter) Accept() (net.Conn, error) {
	<-r.closed
	return nil, net.ErrClosed
}

func (r loneRouter) Close() error {
	r.close()
	return nil
}
