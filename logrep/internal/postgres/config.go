package postgres

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/nodestate"
	"mtm/logrep/internal/payload"
)

// Config mirrors [mtm/logrep.Config], which documents the fields, but uses the types of logrep's internal packages.
type Config struct {
	DSN    string
	Node   mtm.NodeID
	Spills payload.Spills
	Log    *slog.Logger

	Slot           string
	Publication    string
	InlineMax      int
	DecodingMem    string
	StatusInterval time.Duration

	HotWorkers      int
	MaxWorkers      int
	LockNotice      time.Duration
	Grace           time.Duration
	DeadlockTimeout time.Duration
	FinishConns     int
	Catalog         *nodestate.Catalog
	RecoverOrigin   string
	Revival         *await.Revival
	Genuine         func(token string) bool
	Proves          func(proof, use string) bool
	RowLocks        func() bool
	Certify         func(gid mtm.GID, access mtm.Access) *mtm.Error
	AbortSession    func(pid uint32, cause *mtm.Error) bool
	SlotLost        func(cause error)
	Follow          func(spill string) mtm.Follower
	Ended           func(mtm.Ended)
	Missing         func(gid mtm.GID, lsn mtm.LSN)
	ReportOnce      func(lsn mtm.LSN, report func())
	Ending          func()
	Stamps          Stamps

	Database   mtm.DatabaseID
	Databases  Databases
	FinishSeat int
	Elsewhere  func(gid mtm.GID, commit bool)
	Finishable func(context.Context, mtm.DatabaseID) error
}

// processors is GOMAXPROCS at startup. It is read only once, because the daemon lowers GOMAXPROCS while its load is light.
var processors = runtime.GOMAXPROCS(0)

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
	setDefault(&c.FinishConns, 4)
	if c.Catalog == nil {
		c.Catalog = nodestate.NewCatalog()
	}
	setDefault(&c.RecoverOrigin, "mtm_recovered")
	if c.Stamps == nil {
		c.Stamps = noStamps{}
	}
	if c.Revival == nil {
		c.Revival = &await.Revival{}
	}
	return c
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Severity returns the level at which to log err. It is DEBUG if PostgreSQL is down or starting, which its monitor reports once, and otherwise WARN.
func Severity(err error) slog.Level {
	var dial *pgconn.ConnectError
	if errors.As(err, &dial) && (pgpool.SQLState(err) == mtm.CodeCannotConnect || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)) {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

// Backoff sleeps before attempt n to reach a PostgreSQL that may be down. It returns early when PostgreSQL is reported to be back, or ctx ends.
func (c Config) Backoff(ctx context.Context, n int) error {
	return c.Revival.Wait(ctx, await.PauseBefore(n))
}
