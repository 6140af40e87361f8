package pgmonitor

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/movein"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/contain"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep/capture"
	"mtm/sql/schema"
)

// Config is what a Monitor needs.
type Config struct {
	NodeID  mtm.NodeID
	DataDir string // for messages
	Journal *journal.Journal
	Store   *store.Store
	Connect localpg.ConnectFunc
	Log     *slog.Logger
	Peek    func(context.Context, func(*pgx.Conn) error) error // lends a session that is open already
	Silence time.Duration                                      // heartbeat_recv_timeout: PostgreSQL may pause for as long

	Ends   func(context.Context) ([]mtm.Ended, error)      // capture.PeekEnds
	Undone func(prepared []mtm.GID, recovered uint64) bool // engine.Engine.Undone

	Incident func(text string) // records that the nodes may differ
	Gateway  func() movein.Gateway
	Status   func() *coordinator.Status
	Excluded func() []string // the databases that are local on purpose

	FollowTLS func(context.Context, *pgx.Conn) error // reads the settings and files for TLS, so that their faults show without a client

	Reloaded func()                    // PostgreSQL has read its configuration files
	PerNode  func(setting string) bool // it differs between nodes on purpose

	Replicated    func(context.Context) ([]schema.Database, error) // the databases beside the home
	UpgradeOthers func(context.Context) error                      // their schemas
	ConnectTo     func(mtm.DatabaseID) localpg.ConnectFunc

	Subscriptions schema.FindSubscriptions
}

// Monitor watches the local PostgreSQL.
type Monitor struct {
	cfg        Config
	notes      notes // loaded by Verify
	checked    checked
	advisor    advisor
	shared     atomic.Pointer[sharedLook]
	outage     outage
	collations collations
	standbys   standbyWatch
	noLogin    atomic.Pointer[error] // loginTest.verdict
	loginLock  atomic.Pointer[loginLock]
}

// New makes a Monitor. Until Verify has succeeded only Warnings and Outage may be called.
func New(cfg Config) *Monitor {
	return &Monitor{cfg: cfg, notes: notes{put: cfg.Store.SavePostgresMark}, checked: checked{turn: make(chan struct{}, 1)}}
}

// Facts is what Verify finds.
type Facts struct {
	localpg.Facts
	Outdated bool // the schema mtm is of another version of mtmd
}

// Verify waits until PostgreSQL answers, and fails if it or the journal is not the one that this node last ran with.
func (mon *Monitor) Verify(ctx context.Context, cluster *store.Cluster) (Facts, error) {
	err := mon.meetVerdict()
	if err != nil {
		return Facts{}, err
	}
	text, err := mon.cfg.Store.PostgresMark()
	if err != nil {
		return Facts{}, err
	}
	if err := mon.notes.load(text); err != nil {
		return Facts{}, fmt.Errorf("journal in %s: its record of PostgreSQL is damaged: %w", mon.cfg.DataDir, err)
	}
	facts, err := mon.meetPostgres(ctx, cluster)
	if err == nil {
		mon.meetCollations(ctx)
	}
	return facts, err
}

// Hooks is how the Monitor acts on the node.
type Hooks struct {
	Capture     *capture.Capture
	Stuck       func() error                           // why the node cannot commit although PostgreSQL answers
	Suspend     func(error)                            // PostgreSQL is unavailable
	Resume      func()                                 // it is back
	Logins      func(failing bool)                     // PostgreSQL has stopped taking logins, or takes them again
	Reconnected func()                                 // the monitor's session broke, so others may have
	Check       func(context.Context, *pgx.Conn) error // is run every few seconds, with a lock timeout
	AbortAll    func(*mtm.Error)                       // aborts the transactions of all clients
}

// AdvisorJob names the periodic looks at a database for operators.
const AdvisorJob = "the checks of PostgreSQL"

// Parts must all run while the node is a member. They fail if PostgreSQL was replaced by an older copy.
func (mon *Monitor) Parts(h Hooks, guard *contain.Guard) []func(context.Context) error {
	look := &lookout{
		connect: func(ctx context.Context) (*pgx.Conn, error) { return mon.connectKnown(ctx, pgpool.Lookout) },
		capture: h.Capture, admit: mon.Admit, due: func() bool { return mon.notes.due(mon.Stamp()) }, note: mon.noteJournal, log: mon.cfg.Log,
	}
	watch := &pgWatch{
		connect: func(ctx context.Context) (*pgx.Conn, error) {
			conn, err := mon.connectKnown(ctx, pgpool.Watch)
			mon.outage.update(err)
			return conn, err
		},
		resume: func() {
			mon.outage.set(nil)
			h.Resume()
		},
		suspend: func(err error) {
			mon.outage.suspended(err)
			h.Suspend(err)
		},
		stuck: func() error {
			err := cmp.Or(mon.misordered(), h.Stuck())
			mon.outage.update(err)
			return err
		},
		silence: mon.cfg.Silence, late: look.late, met: mon.meetCollations, end: h.AbortAll, again: h.Reconnected, log: mon.cfg.Log,
	}
	if err := mon.misordered(); err != nil { // before the node can serve
		watch.leave(err)
	}
	logins := &loginTest{try: mon.tryLogin, away: func() bool { return mon.Outage() != nil }, tell: h.Logins, log: mon.cfg.Log, verdict: &mon.noLogin}
	return []func(context.Context) error{
		watch.Run, look.Run, guard.Job("the test of logins", logins.Run), guard.Job("the search for causes", mon.findCauses),
		guard.Job(AdvisorJob, func(ctx context.Context) error { return mon.advise(ctx, mon.withTLS(h.Check)) }),
	}
}

// withTLS adds FollowTLS to a look that other parts of mtmd supply.
func (mon *Monitor) withTLS(check look) look {
	if mon.cfg.FollowTLS == nil {
		return check
	}
	return func(ctx context.Context, conn *pgx.Conn) error {
		if err := mon.cfg.FollowTLS(ctx, conn); err != nil {
			return err
		}
		return check(ctx, conn)
	}
}

func (mon *Monitor) tryLogin(ctx context.Context) error {
	conn, err := mon.cfg.Connect(ctx, pgpool.Login)
	if err == nil {
		_ = conn.Close(ctx) // only a goodbye can fail
	}
	return err
}

const (
	causesEvery = 500 * time.Millisecond
	causesLimit = 5 * time.Second // for one search; it is longer than the lent session's lock_timeout, because the session would end
)

// findCauses asks PostgreSQL why logins or writes wait, until ctx ends. It asks nothing of an idle node that is healthy.
func (mon *Monitor) findCauses(ctx context.Context) error {
	return retry.Every(ctx, causesEvery, func() {
		ctx, cancel := context.WithTimeout(ctx, causesLimit)
		defer cancel()
		mon.lookAtLoginLock(ctx)
		mon.lookAtStandbys(ctx)
	})
}

// stopLimit bounds NoteEnd.
const stopLimit = time.Second

// NoteEnd: this node has done what it does in PostgreSQL. No copy from before this note is accepted.
func (mon *Monitor) NoteEnd(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stopLimit)
	defer cancel()
	conn, err := mon.connectKnown(ctx, pgpool.Stop)
	if err == nil {
		if err = mon.cfg.Journal.Sync(); err == nil {
			err = mon.noteJournal(ctx, conn)
		}
		localpg.CloseNow(conn)
	}
	if err != nil {
		mon.cfg.Log.Warn(taskNote.Failure, logkey.Error, err)
	}
}
