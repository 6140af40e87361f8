package reporting

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/damage"
	"mtm/internal/base/fulldisk"
	"mtm/internal/base/pgpool"
	"mtm/internal/base/retry"
	"mtm/internal/base/selfcheck"
	"mtm/internal/cluster/overview"
	"mtm/internal/node/disks"
	"mtm/internal/node/localpg"
)

const (
	storageShown = 20 * time.Second       // for how long a confirmed storage error is a warning
	storageAgain = 5 * time.Second        // before the last confirmed one is checked again
	storagePause = 100 * time.Millisecond // between two checks
	storageQueue = 16                     // suspicions that wait for a check; more are dropped
)

// StorageErrors checks the files on which the node's own clients fail, and warns of those that are damaged. No other node hears of these errors.
type StorageErrors struct {
	suspects  chan suspect
	confirmed atomic.Pointer[time.Time]
	full      atomic.Bool // the last fault was a lack of space
}

type suspect struct {
	selfcheck.Suspicion
	connect localpg.ConnectFunc
	record  func(context.Context) // is called in place of a check; may be nil
}

// NewStorageErrors makes one, which checks nothing before Run.
func NewStorageErrors() *StorageErrors {
	return &StorageErrors{suspects: make(chan suspect, storageQueue)}
}

// Suspect takes the error of a client of the database that connect opens. It does not block. If PostgreSQL has found an index corrupt, Run
// passes the message to corrupt.
func (s *StorageErrors) Suspect(connect localpg.ConnectFunc, corrupt func(context.Context, string), err error) {
	one := suspect{Suspicion: selfcheck.Suspect(err), connect: connect}
	if message, is := damage.CorruptIndex(err); is {
		one.record = func(ctx context.Context) { corrupt(ctx, message) }
	} else if !one.IsFile() {
		return
	}
	select {
	case s.suspects <- one:
	default:
	}
}

// Run makes the checks, and repeats the last that has found damage until it finds none. It returns ctx's error.
func (s *StorageErrors) Run(ctx context.Context) error {
	var last suspect
	var again <-chan time.Time
	for {
		one := last
		select {
		case <-ctx.Done():
			return ctx.Err()
		case one = <-s.suspects:
		case <-again:
		}
		if one.record != nil {
			one.record(ctx)
		} else if fault := one.fault(ctx); fault != nil {
			s.full.Store(fulldisk.Is(fault))
			s.confirmed.Store(new(time.Now()))
			last, again = one, time.After(storageAgain)
		}
		if err := retry.Pause(ctx, storagePause); err != nil {
			return err
		}
	}
}

// fault takes a failure to connect for none: a client may have dropped the database.
func (s suspect) fault(ctx context.Context) error {
	connected := false
	fault := s.Check(ctx, func(ctx context.Context) (*pgconn.PgConn, error) {
		conn, err := s.connect(ctx, pgpool.SelfCheck)
		if connected = err == nil; !connected {
			return nil, err
		}
		return conn.PgConn(), nil
	})
	if !connected {
		return nil
	}
	return fault
}

// Forget ends the warning after a repair. If the file is still damaged, the next check renews it.
func (s *StorageErrors) Forget() { s.confirmed.Store(nil) }

// Damaged reports whether a check has lately found damage.
func (s *StorageErrors) Damaged() bool { return s.recent() && !s.full.Load() }

// Full reports whether a check has lately failed for lack of space.
func (s *StorageErrors) Full() bool { return s.recent() && s.full.Load() }

func (s *StorageErrors) recent() bool {
	at := s.confirmed.Load()
	return at != nil && time.Since(*at) < storageShown
}

// Problems has the warning, while Damaged or Full.
func (s *StorageErrors) Problems() []overview.Warning {
	if !s.recent() {
		return nil
	}
	if s.full.Load() {
		return []overview.Warning{kindStorage.New("statements of its clients fail, because the disk of a table or an index is full", disks.FreeData)}
	}
	return []overview.Warning{kindStorage.New("statements of its clients fail, because PostgreSQL cannot read or write a file of a table or an index",
		"See the log of its PostgreSQL, and remove the cause. If the file is damaged, run mtmctl repair")}
}
