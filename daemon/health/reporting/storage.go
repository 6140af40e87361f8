package reporting

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/overview"
	"mtm/daemon/disks"
	"mtm/daemon/localpg"
	"mtm/internal/compare/damage"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/selfcheck"
	"mtm/internal/process/retry"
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
	full      atomic.Bool   // the last fault was a lack of space
	database  atomic.Uint64 // of the last fault
}

type suspect struct {
	selfcheck.Suspicion
	database mtm.DatabaseID
	connect  localpg.ConnectFunc
	record   func(context.Context) // is called in place of a check; may be nil
}

// NewStorageErrors makes one, which checks nothing before Run.
func NewStorageErrors() *StorageErrors {
	return &StorageErrors{suspects: make(chan suspect, storageQueue)}
}

// Suspect takes the error of a client of database, which connect opens. It does not block. If PostgreSQL has found an index corrupt, Run
// passes the message to corrupt.
func (s *StorageErrors) Suspect(database mtm.DatabaseID, connect localpg.ConnectFunc, corrupt func(context.Context, string), err error) {
	one := suspect{Suspicion: selfcheck.Suspect(err), database: database, connect: connect}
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
			s.database.Store(uint64(one.database))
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

// Damaged lists the database in which a check has lately found damage, if any.
func (s *StorageErrors) Damaged() []mtm.DatabaseID {
	if !s.recent() || s.full.Load() {
		return nil
	}
	return []mtm.DatabaseID{mtm.DatabaseID(s.database.Load())}
}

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
