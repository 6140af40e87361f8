package logrep

import (
	"context"
	"log/slog"
	"runtime"
	"strconv"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
)

// Config is what the parts of logrep need. Zero values of all but DSN, Node and Spills mean the defaults.
type Config struct {
	DSN    string         // keyword/value or URL; a superuser; the home database
	Node   mtm.NodeID     // this node: capture delivers its gids only
	Spills payload.Spills // where large payloads lie
	Log    *slog.Logger

	Slot           string        // default "mtm"
	Publication    string        // default "mtm"
	InlineMax      int           // bytes; a larger payload is spilled; default 256 KiB
	DecodingMem    string        // logical_decoding_work_mem: larger transactions are streamed; default and maximum mtm.OpenPad
	StatusInterval time.Duration // how often the slot is told what may be forgotten; default 1 s

	HotWorkers      int                // apply workers that run though none waits for a lock; default 4 for each processor, 8 to 16
	MaxWorkers      int                // apply workers in all; default 100
	LockNotice      time.Duration      // a worker waits for a lock for this long, then PostgreSQL tells us; default 2 ms
	Grace           time.Duration      // how long an apply may run before the lock monitor looks untold; default 50 ms
	DeadlockTimeout time.Duration      // deadlock_timeout of the other sessions; default 1 s
	BlockLimit      time.Duration      // how long a remote transaction waits for what is outside the commit protocol; default 5 s
	FinishConns     int                // connections that end prepared transactions; default 4
	Catalog         *nodestate.Catalog // shared by all parts of a node
	RecoverOrigin   string             // replication origin of recovery; default "mtm_recovered"
	Revival         *Revival           // shared by all parts of a node; nil: nobody tells them that PostgreSQL is back

	// Upgraded is closed once schema mtm is that of this release; nil: it is.
	Upgraded <-chan struct{}

	// Proves reports whether this node's gateway made proof for use, which is a purpose (mtm.ProofOfDDL) and a transaction id; nil: it made none.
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

	// Diverged is told that a recovered transaction had another effect in a database than at its origin. text quotes no value. It may be nil.
	Diverged func(database mtm.DatabaseID, text string)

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

// processors is GOMAXPROCS at startup. It is read only once, because the daemon lowers GOMAXPROCS while its load is light.
var processors = runtime.GOMAXPROCS(0)

// WithDefaults returns c with the defaults for its zero values, and with the view of its Catalog for c.Database.
func (c Config) WithDefaults() Config {
	setDefault(&c.Log, slog.Default())
	setDefault(&c.Slot, "mtm")
	setDefault(&c.Publication, "mtm")
	setDefault(&c.InlineMax, 256<<10)
	setDefault(&c.DecodingMem, strconv.Itoa(mtm.OpenPad>>10)+"kB")
	setDefault(&c.StatusInterval, time.Second)
	setDefault(&c.HotWorkers, min(max(8, 4*processors), 16))
	setDefault(&c.MaxWorkers, 100)
	setDefault(&c.LockNotice, 2*time.Millisecond)
	setDefault(&c.Grace, 50*time.Millisecond)
	setDefault(&c.DeadlockTimeout, time.Second)
	setDefault(&c.BlockLimit, 5*time.Second)
	setDefault(&c.FinishConns, 4)
	if c.Catalog == nil {
		c.Catalog = nodestate.NewCatalog()
	}
	c.Catalog = c.Catalog.In(c.Database)
	setDefault(&c.RecoverOrigin, "mtm_recovered")
	if c.Stamps == nil {
		c.Stamps = noStamps{}
	}
	if c.Revival == nil {
		c.Revival = &Revival{}
	}
	return c
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}
