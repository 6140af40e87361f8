package advisory

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"mtm/sql/gateway/internal/own"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// Signals is the gateway's own connection to PostgreSQL for cluster-wide advisory locks. It answers a backend's request by holding a lock that the
// backend polls for, whose key means "granted" or "busy". It also reads the sessions' locks. None of its statements waits for a lock.
type Signals struct {
	Conn *own.Conn
	Log  *slog.Logger
}

// postTries limits the gateway's attempts to answer a backend's request for a cluster-wide lock. The gateway answers by taking an advisory lock whose
// key means "granted" or "busy". An attempt can fail because the backend polls by taking that lock for a moment.
const postTries = 1000

// postAnswer takes the advisory lock by which a waiting backend learns the answer to its request.
func (s Signals) postAnswer(key int64) *mtm.Error {
	var err error
	for try := range postTries {
		var posted bool
		err = s.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT pg_try_advisory_lock($1::int8)", key).Scan(&posted)
		})
		if err != nil {
			break
		}
		if posted {
			return nil
		}
		err = errors.New("another session holds the key of the answer")
		time.Sleep(time.Duration(min(try, 1)) * time.Millisecond)
	}
	s.Log.Warn("could not answer a request for an advisory lock", "err", err)
	return &mtm.Error{Code: "55000", Msg: "could not take a cluster-wide advisory lock", Hint: "Try again. The log of mtmd has the cause.", Err: err}
}

// withdrawAnswer releases the advisory lock key, which the gateway held as a signal: a backend that wants a cluster-wide lock polls two keys, one for
// "granted" and one for "busy". An error is ignored: it means that the connection is broken, and its locks are gone.
func (s Signals) withdrawAnswer(key int64) {
	_ = s.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT pg_advisory_unlock($1::int8)", key)
		return err
	})
}

// stillHeld returns the locks among granted that process pid still holds, and possibly others. If granted has only one lock and the gateway can
// take it for an instant, then nobody holds it. This shortcut saves most unlocks a scan of pg_locks.
func (s Signals) stillHeld(pid int32, granted map[mtm.AdvisoryLock]lockLevels) ([]mtm.AdvisoryLock, error) {
	if len(granted) != 1 {
		return s.backendLocks(pid)
	}
	var free bool
	err := s.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		key := slices.Collect(maps.Keys(granted))[0].AdvisoryKey
		if key.ObjSubID == 1 {
			return conn.QueryRow(ctx, "SELECT pg_try_advisory_xact_lock($1::int8)", int64(key.ClassID)<<32|int64(key.ObjID)).Scan(&free)
		}
		return conn.QueryRow(ctx, "SELECT pg_try_advisory_xact_lock($1::int4, $2::int4)", int32(key.ClassID), int32(key.ObjID)).Scan(&free)
	})
	if err != nil || free {
		return nil, err
	}
	return s.backendLocks(pid)
}

// backendLocks reads the advisory locks that a PostgreSQL process holds.
func (s Signals) backendLocks(pid int32) (locks []mtm.AdvisoryLock, err error) {
	err = s.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, "SELECT classid, objid, objsubid, mode FROM pg_locks WHERE locktype = 'advisory' AND granted AND pid = $1", pid)
		locks, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (lock mtm.AdvisoryLock, err error) {
			var mode string
			if err := row.Scan(&lock.ClassID, &lock.ObjID, &lock.ObjSubID, &mode); err != nil {
				return lock, err
			}
			return lock, lock.Mode.UnmarshalText([]byte(mode))
		})
		return err
	})
	return locks, err
}
