package logrep

import (
	"context"
	"io"
	"log/slog"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/nodestate"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
)

// Config is what the parts of this package need. Zero values of all but DSN, Node and Spills mean the defaults.
type Config struct {
	DSN    string     // keyword/value or URL; a superuser; the home database
	Node   mtm.NodeID // this node: capture delivers its gids only
	Spills Spills     // where large payloads lie
	Log    *slog.Logger

	Slot           string        // default "mtm"
	Publication    string        // default "mtm"
	InlineMax      int           // bytes; a larger payload is spilled; default 256 KiB
	DecodingMem    string        // logical_decoding_work_mem: larger transactions are streamed; default and maximum mtm.OpenPad
	StatusInterval time.Duration // how often the slot is told what may be forgotten; default 1 s

	HotWorkers      int           // apply workers that run though none waits for a lock; default 4 for each processor, 8 to 16
	MaxWorkers      int           // apply workers in all; default 100
	LockNotice      time.Duration // a worker waits for a lock for this long, then PostgreSQL tells us; default 2 ms
	Grace           time.Duration // how long an apply may run before the lock monitor looks untold; default 50 ms
	DeadlockTimeout time.Duration // deadlock_timeout of the other sessions; default 1 s
	FinishConns     int           // connections that end prepared transactions; default 4
	Catalog         *Catalog      // shared by all parts of a node
	RecoverOrigin   string        // replication origin of recovery; default "mtm_recovered"
	Revival         *Revival      // shared by all parts of a node; nil: nobody tells them that PostgreSQL is back

	// Genuine tells whether this node's gateway has given out a token, for a message to the other nodes; nil: none is.
	Genuine func(token string) bool
	// Proves is Genuine for the proof of a token (mtm.ProofOfDDL). use is the purpose and the transaction id.
	Proves func(proof, use string) bool

	// RowLocks reports, cheaply, whether row locks travel with their transactions; nil: they do not.
	RowLocks func() bool

	// Certify is asked before the applier prepares a SERIALIZABLE transaction; an error refuses it. It must not block. nil: all pass.
	Certify func(gid mtm.GID, access mtm.Access) *mtm.Error

	// AbortSession is asked to abort the transaction of backend pid, which cannot be decoded; it is repeated while that lasts. False, or
	// nil: the session is not the gateway's, and Capture terminates it.
	AbortSession func(pid uint32, cause *mtm.Error) bool

	// SlotLost is told, repeatedly, that Capture or one of its followers delivers nothing until Capture.Renew has succeeded. It must not block.
	// nil: Capture.Run fails when a transaction waits for a slot that is gone, and changes of the publication go unnoticed.
	SlotLost func(cause error)

	// Follow is told of the spill file of a large transaction of this node that may still run, and its result how the file grows. It must
	// not block. It may be nil, or return nil.
	Follow func(spill string) mtm.Follower

	// Ended is told of each COMMIT PREPARED and ROLLBACK PREPARED of mtm's names since Capture first connected, perhaps more than once.
	// It must not block, and may be nil.
	Ended func(mtm.Ended)

	// Missing is told that Finisher was to commit gid and found it not prepared, when the WAL ended at lsn. It must not block, and may be nil.
	Missing func(gid mtm.GID, lsn mtm.LSN)

	// ReportOnce calls report, unless the incident of the transaction that ends at lsn was reported before, even by an earlier process.
	// nil: none was.
	ReportOnce func(lsn mtm.LSN, report func())

	// Ending is called before a connection is closed, and may wait a little, so that not all end at once; nil: nothing is.
	Ending func()

	// Stamps numbers the ends of prepared transactions, and admits the sessions of a Finisher and a Recoverer; nil: all are admitted.
	Stamps Stamps

	// Databases knows the other replicated databases; nil: there are none. An Applier and a Recoverer serve them all.
	Databases Databases

	// Database is the one that a Finisher or a repair works in.
	Database mtm.DatabaseID

	// FinishSeat tells apart the replication origins of Finishers that run at the same time.
	FinishSeat int

	// Elsewhere takes over from a Finisher what is not prepared in its database, but may be in another. It must not block, and may be nil.
	Elsewhere func(gid mtm.GID, commit bool)
	// Finishable returns when a Finisher has a session in that database. An Applier prepares nothing before. It may be nil.
	Finishable func(context.Context, mtm.DatabaseID) error
}

// Databases knows the replicated databases beside the home.
type Databases postgres.Databases

// Stamps lets the daemon recognize an older copy of PostgreSQL.
type Stamps postgres.Stamps

// ErrNoDatabase is the error of Databases.Locate for one that was dropped, or is not created yet.
var ErrNoDatabase = postgres.ErrNoDatabase

func (c Config) inner() postgres.Config {
	return postgres.Config{
		DSN:             c.DSN,
		Node:            c.Node,
		Spills:          innerSpills(c.Spills),
		Log:             c.Log,
		Slot:            c.Slot,
		Publication:     c.Publication,
		InlineMax:       c.InlineMax,
		DecodingMem:     c.DecodingMem,
		StatusInterval:  c.StatusInterval,
		HotWorkers:      c.HotWorkers,
		MaxWorkers:      c.MaxWorkers,
		LockNotice:      c.LockNotice,
		Grace:           c.Grace,
		DeadlockTimeout: c.DeadlockTimeout,
		FinishConns:     c.FinishConns,
		Catalog:         c.Catalog.inner().In(c.Database),
		RecoverOrigin:   c.RecoverOrigin,
		Revival:         (*await.Revival)(c.Revival),
		Genuine:         c.Genuine,
		Proves:          c.Proves,
		RowLocks:        c.RowLocks,
		Certify:         c.Certify,
		AbortSession:    c.AbortSession,
		SlotLost:        c.SlotLost,
		Follow:          c.Follow,
		Ended:           c.Ended,
		Missing:         c.Missing,
		ReportOnce:      c.ReportOnce,
		Ending:          c.Ending,
		Stamps:          c.Stamps,
		Databases:       c.Databases,
		Database:        c.Database,
		FinishSeat:      c.FinishSeat,
		Elsewhere:       c.Elsewhere,
		Finishable:      c.Finishable,
	}
}

// Spills stores payloads that are too large for memory; the journal implements it.
type Spills interface {
	Create() (SpillWriter, error)
	Open(name string) (io.ReadSeekCloser, error)
}

// SpillWriter is one spill file being written. Exactly one of Commit and Abort ends it.
type SpillWriter payload.SpillWriter

type spillsAdapter struct{ Spills }

func (s spillsAdapter) Create() (payload.SpillWriter, error) { return s.Spills.Create() }

func innerSpills(s Spills) payload.Spills {
	if s == nil {
		return nil
	}
	return spillsAdapter{s}
}

// Revival wakes the parts that wait to connect to PostgreSQL again. The zero value is ready to use.
type Revival await.Revival

// Tell reports that PostgreSQL is back.
func (r *Revival) Tell() { (*await.Revival)(r).Tell() }

// Wait returns after d, or when PostgreSQL is back. If ctx ends first, it returns ctx's error.
func (r *Revival) Wait(ctx context.Context, d time.Duration) error {
	return (*await.Revival)(r).Wait(ctx, d)
}

// Catalog caches table definitions, and tracks the rows that transactions in flight change. Give all parts of a node the same one.
type Catalog struct{ shared *nodestate.Catalog }

// NewCatalog returns an empty Catalog.
func NewCatalog() *Catalog { return &Catalog{nodestate.NewCatalog()} }

func (c *Catalog) inner() *nodestate.Catalog {
	if c == nil {
		return nil
	}
	return c.shared
}

// State returns a comparable value that changes when PostgreSQL commits DDL here, before the commit is reported. c may be nil.
func (c *Catalog) State() any { return c.inner().State() }

// Committing precedes the commit of gid in PostgreSQL. c may be nil.
func (c *Catalog) Committing(gid mtm.GID) {
	if c != nil {
		c.shared.Committing(gid)
	}
}

// Changing precedes a commit of DDL that is not replicated. The result must be called after it. c may be nil.
func (c *Catalog) Changing() (ended func()) {
	if c == nil {
		return func() {}
	}
	return c.shared.Ending()
}

// Settling reports whether PostgreSQL may have committed DDL that State does not show yet. Ask it before State. c may be nil.
func (c *Catalog) Settling() bool { return c != nil && c.shared.Settling() }

// Mark is behind the last change that Since knows. c may be nil.
func (c *Catalog) Mark() mtm.CatalogMark {
	if c == nil {
		return 0
	}
	return c.shared.Changes.Mark()
}

// Since gives the objects that have changed behind a mark, as far as the Capture of the home database has read the write-ahead log, and the
// mark behind them. If whole is false, earlier ones are missing. c may be nil.
func (c *Catalog) Since(mark mtm.CatalogMark) (changes []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	if c == nil {
		return nil, 0, false
	}
	return c.shared.Changes.Since(mark)
}

// Pacer gives a function that a large transaction calls with the bytes that it has written since. That waits, for a bounded time, while
// logical decoding is behind. c may be nil.
func (c *Catalog) Pacer(hurried func() bool) func(bytes int) {
	pacer := nodestate.Pacer{Hurried: hurried}
	return func(bytes int) {
		if c != nil {
			pacer.Step(&c.shared.Backlog, bytes)
		}
	}
}

// Finished reports that a session has ended gid, which it held open.
func (c *Catalog) Finished(gid mtm.GID) { c.shared.Finished(gid) }

// Announces reports that gid announces or ends a user's prepared transaction. Call it before the user's transaction can be prepared.
func (c *Catalog) Announces(gid mtm.GID) { c.shared.Announces(gid) }

// AnnouncesNot undoes Announces: neither gid nor the user's transaction was prepared.
func (c *Catalog) AnnouncesNot(gid mtm.GID) { c.shared.AnnouncesNot(gid) }

// Yield waits until no node other than node has changed a row of gid for the time quiet. It returns false if limit passes, or ctx ends, first.
func (c *Catalog) Yield(ctx context.Context, node mtm.NodeID, gid mtm.GID, quiet, limit time.Duration) bool {
	return c.shared.Yield(ctx, node, gid, quiet, limit)
}

// PinNames says that gid, which a session holds open, may be accepted from now on, or that it is finished everywhere. c may be nil.
func (c *Catalog) PinNames(gid mtm.GID, on bool) {
	switch {
	case c == nil:
	case on:
		c.shared.Naming.Pin(gid)
		c.shared.Committing(gid)
	default:
		c.shared.Naming.Unpin(gid)
		c.shared.Released(gid)
	}
}

// UnknownNames says that gid, which a session of an earlier process held open, may be applied here again. DDL waits until it is finished.
func (c *Catalog) UnknownNames(gid mtm.GID) { c.shared.Naming.Enter(gid, nil) }
