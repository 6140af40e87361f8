package advisory

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// If the Occupier's session ends, its keys become free although appliers may have passed them. A backend that gets such a lost key could miss
// their commits. So no run is accepted with it, and no redirected call is answered, until those appliers' transactions have ended.

// passedSQL has the parameters of takeSQL, and returns whether an applier has passed each lock, or still can: a session that is ending may
// have released the lock before its sign.
const passedSQL = `SELECT n, CASE WHEN pg_try_advisory_xact_lock(gate) THEN NOT pg_try_advisory_xact_lock(sign) ELSE true END
	FROM unnest($1::text[], $2::int8[], $3::int8[]) WITH ORDINALITY u (name, gate, sign, n)`

// use runs f with the connection, and notices if the session that held the locks has ended. The caller holds the mutex.
func (o *Occupier) use(f func(context.Context, *pgx.Conn) error) error {
	lose := func() {
		maps.Copy(o.lost, o.held)
		clear(o.held)
	}
	usable := false
	err := o.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		if conn != o.holder {
			o.holder = conn
			lose()
		}
		err := f(ctx, conn)
		usable = !conn.IsClosed()
		return err
	})
	if !usable && len(o.held) > 0 {
		o.Conn.Close() // it may only have been busy, and would keep locks that nobody releases
		lose()
	}
	return err
}

// mend forgets the lost locks on which no applier relies any more.
func (o *Occupier) mend() error {
	if len(o.lost) == 0 {
		return nil
	}
	return o.use(func(ctx context.Context, conn *pgx.Conn) error {
		before := len(o.lost)
		err := dropFalse(ctx, conn, passedSQL, o.lost.list(), o.lost)
		if len(o.lost) < before {
			o.mended = time.Now()
		}
		return err
	})
}

// exposed returns those of locks that a run which began at the given time may have taken while they were lost. The caller has read locks
// through Conn, which has therefore noticed the end of an earlier session. Mended keys are not remembered, so an older run gets all back.
func (o *Occupier) exposed(locks []mtm.AdvisoryLock, began time.Time) []mtm.AdvisoryLock {
	if len(locks) == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.held) > 0 {
		_ = o.use(func(context.Context, *pgx.Conn) error { return nil }) // after an error, the locks are lost
	}
	if len(o.lost) > 0 {
		o.release()
	}
	return slices.DeleteFunc(slices.Clone(locks), func(lock mtm.AdvisoryLock) bool { return began.After(o.mended) && !o.lost.blocks(lock) })
}

// awaitFree waits until no applier relies on the occupation of a lock that the cluster has granted, or until ctx ends.
func (o *Occupier) awaitFree(ctx context.Context, lock mtm.AdvisoryLock) {
	free := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.held.blocks(lock) || o.lost.blocks(lock) {
			o.release()
		}
		return !o.held.blocks(lock) && !o.lost.blocks(lock)
	}
	for n := 1; !free(); n++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(mtm.Backoff(quickLook, lastLook, n)):
		}
	}
}

// blocks reports whether a lock in s conflicts with lock.
func (s lockSet) blocks(lock mtm.AdvisoryLock) bool {
	return slices.ContainsFunc(conflicting(lock), func(other mtm.AdvisoryLock) bool { return s[other] })
}
