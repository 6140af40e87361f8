package databases

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/internal/process/retry"
	"mtm/logrep/capture"
	"mtm/sql/schema"
)

var (
	taskSweep = retry.Task{Failure: "could not clean up after a database was dropped or added", Hint: retry.SeePostgres, Level: slog.LevelDebug}
	taskWatch = retry.Task{Failure: "could not look for direct writes to the other databases", Hint: retry.SeePostgres, Level: slog.LevelDebug}
)

const (
	tendEvery   = time.Second
	sweepLimit  = time.Minute      // for which a client waits until the nodes have removed what it has dropped
	decodeLimit = 30 * time.Second // for one turn at decoding what was written directly
	decodeCheck = 100 * time.Millisecond
)

// RunSweeper removes what no order needs (D3, D4), until ctx ends.
func (r *Registry) RunSweeper(ctx context.Context) error {
	defer r.lookups.Close()
	return retry.Every(ctx, tendEvery, func() {
		if !r.dirty.Load() {
			return
		}
		if err := r.Sweep(ctx); err != nil {
			taskSweep.Failed(r.cfg.Log, err)
		}
	})
}

// Sweep does that once.
func (r *Registry) Sweep(ctx context.Context) error {
	conn, err := r.orderSession(ctx)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return r.sweep(ctx, conn)
}

func (r *Registry) sweep(ctx context.Context, conn *pgx.Conn) (err error) {
	r.sweeper.Lock()
	defer r.sweeper.Unlock()
	r.dirty.Store(false)
	again := false
	defer func() {
		if again || err != nil {
			r.dirty.Store(true)
		}
	}()
	// An order's closure ends after its PREPARE, so in this sequence none is missed.
	var names []string
	err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT datname::text FROM pg_database WHERE datname ~ $1 AND oid NOT IN (SELECT datoid FROM mtm.databases))`,
		hidden.Pattern).Scan(&names)
	for _, name := range names {
		kind, id, _ := hidden.Parse(name)
		if r.doors.has(func(c *closure) bool { return c.order == id }) {
			continue // its end asks for another sweep
		}
		if kind == hidden.New {
			if err := conn.QueryRow(ctx, "SELECT "+pendingSQL).Scan(&again); err != nil {
				return err
			} else if again {
				continue
			}
		}
		if kind == hidden.Gone {
			r.cfg.Core.In(id).Forget()
			r.cfg.Forget(id)
		}
		err = errors.Join(err, hidden.Drop(ctx, conn, name))
	}
	if err == nil && len(names) > 0 {
		err = schema.DropStaleLabels(ctx, conn)
	}
	if err == nil { // what is prepared now, or was a moment ago, may hide one
		err = conn.QueryRow(ctx, "SELECT "+pendingSQL).Scan(&again)
	}
	if err == nil && !again {
		err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_database WHERE datname ~ $1)`, hidden.Pattern).Scan(&again)
	}
	adding, failure := r.sweepAdditions(ctx, conn)
	again = again || adding
	return errors.Join(err, failure)
}

// sweepEverywhere lets a client find its database gone on all members, so that it can drop the owner next. A node that fails tries again by itself.
func (r *Registry) sweepEverywhere(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(ctx, sweepLimit)
	defer cancel()
	var calls sync.WaitGroup
	defer calls.Wait()
	if status := r.cfg.Core.Status(); status != nil {
		calls.Go(func() {
			others := status.Generation.Members.Intersect(status.Connected).Without(r.cfg.NodeID)
			r.cfg.Dial.Broadcast(ctx, others, admin.NoLimit, func(ctx context.Context, peer *admin.Conn) error { return peer.Call(ctx, "sweep_databases", nil, nil) })
		})
	}
	_ = r.sweep(ctx, conn)
}

// RunWatcher has each database decoded in which the log shows a transaction that no Capture has seen, until ctx ends. So a write on a
// direct connection is an incident there too. home is the Capture of the home.
func (r *Registry) RunWatcher(ctx context.Context, home *capture.Capture) error {
	var turns sync.WaitGroup
	defer turns.Wait()
	var decoding sync.Map // of mtm.DatabaseID
	return retry.Every(ctx, tendEvery, func() {
		unseen := home.Unseen()
		if len(unseen) == 0 {
			return
		}
		all, pending, err := r.listSettled(ctx)
		if err != nil {
			taskWatch.Failed(r.cfg.Log, err)
			return
		}
		for oid, end := range unseen {
			i := slices.IndexFunc(all, func(d schema.Database) bool { return d.OID == oid })
			if i < 0 {
				if !pending {
					home.Seen(oid, end)
				}
				continue
			}
			id := all[i].ID
			done := max(all[i].Since, r.cfg.Core.In(id).Decoded())
			if home.Seen(oid, done); done >= end {
				continue
			}
			if _, busy := decoding.LoadOrStore(id, true); !busy {
				turns.Go(func() {
					defer decoding.Delete(id)
					r.decode(ctx, id, end)
				})
			}
		}
	})
}

// listSettled is List. pending: a prepared order may add to it.
func (r *Registry) listSettled(ctx context.Context) (all []schema.Database, pending bool, err error) {
	if r.dirty.Load() {
		err = r.lookUp(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT "+pendingSQL).Scan(&pending)
		})
	}
	if err == nil {
		all, err = r.List(ctx)
	}
	return all, pending, err
}

// decode runs the Capture of a database until it has passed end. It gives way to an order.
func (r *Registry) decode(ctx context.Context, id mtm.DatabaseID, end mtm.LSN) {
	ctx, cancel := context.WithTimeout(ctx, decodeLimit)
	defer cancel()
	closed := func() bool { return r.doors.has(func(c *closure) bool { return c.database == id }) }
	if closed() {
		return
	}
	decoded, release, err := r.cfg.Core.In(id).Decode(ctx)
	if err != nil {
		return
	}
	defer release()
	for ctx.Err() == nil && decoded() < end && !closed() {
		select {
		case <-ctx.Done():
		case <-time.After(decodeCheck):
		}
	}
}
