package capture

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
)

// A slot delivers in order. So what is prepared behind much WAL, of a recovery say, or of what precedes a crash, waits until all of
// that is decoded (15 to 25 MB/s on a processor of its own, on 15), and holds its rows on every node meanwhile. Nobody needs what a
// node did while it was out of the cluster; so before it comes back its slot is replaced by a new one.

const (
	renewLag   = 1 << 20          // bytes of WAL that may be left to decode: Capture.renewLag
	renewLimit = 10 * time.Second // then the node comes back all the same
	renewPause = 100 * time.Millisecond
	usersPause = time.Second
)

var (
	errRenewed       = errors.New("the slot was replaced")
	errUsersPrepared = errors.New("cannot replace the slot while users have prepared transactions")
)

// Renew makes sure that what is prepared from now on is delivered soon: it replaces the slot if there is much to decode yet. It
// gives what PostgreSQL holds prepared under gids of this node after that: of these, what was not delivered never will be. Call
// it while no session may prepare anything, from one goroutine. After an error the old slot may still have much to decode.
func (c *Capture) Renew(ctx context.Context) ([]mtm.GID, error) {
	c.Rest(false)
	defer c.restless.Store(false)
	limited, cancel := context.WithTimeout(ctx, renewLimit)
	defer cancel()
	conn, err := c.cfg.Connect(limited, pgpool.Slot, map[string]string{"statement_timeout": postgres.Milliseconds(slots.CreateTimeout)})
	if err != nil {
		return nil, err
	}
	defer postgres.CloseConn(conn)
	for {
		lag, err := c.lag(ctx, conn)
		if err != nil {
			return nil, err
		}
		if lag != noSlot && limited.Err() != nil {
			return nil, limited.Err()
		}
		if lag <= c.renewLag {
			return nil, nil
		}
		pause := renewPause
		if lag != unknownLag {
			log := c.cfg.Log.With("bytes", lag)
			if lag == noSlot {
				log = c.cfg.Log.With("slot", "none")
			}
			if lag == noSlot {
				if err := c.clearForSlot(ctx, conn); err != nil {
					return nil, err
				}
			}
			// A slot is made only when all that is prepared has ended, and users may take their time.
			users, err := usersPrepared(ctx, conn)
			if err != nil {
				return nil, err
			}
			if users > 0 {
				if lag != noSlot {
					return nil, errUsersPrepared
				}
				taskUsers.Failed(log, errUsersPrepared, "transactions", users)
				pause = usersPause
			} else {
				unreadable := c.unreadable() // a frozen walsender keeps its slot from being dropped
				done, err := c.replace(ctx, conn, lag == noSlot && !unreadable)
				if unreadable && postgres.SQLState(err) == "53400" {
					done, err = c.replace(ctx, conn, true)
				}
				if postgres.SQLState(err) == "53400" { // no slot is free
					return nil, err
				}
				if done && lag == noSlot {
					log.Info("created a new replication slot")
					return c.ownPrepared(ctx, conn)
				}
				if done {
					log.Info("replaced the replication slot to skip decoding of recovered transactions")
					return c.ownPrepared(ctx, conn)
				}
				if err != nil {
					taskReplace.FailedAs(log, slog.LevelInfo, logkey.Error, err)
				}
			}
		}
		if err := await.Sleep(ctx, pause); err != nil {
			return nil, err
		}
	}
}

// usersPrepared counts what is prepared and none of the cluster's own.
func usersPrepared(ctx context.Context, conn *pgconn.PgConn) (n int, err error) {
	rows, err := postgres.Query(ctx, conn, "SELECT gid FROM pg_prepared_xacts")
	for _, row := range rows {
		_, _, recovered := postgres.ParseRecoveredName(string(row[0]))
		if _, ours := mtm.ParseGID(string(row[0])); !ours && !recovered {
			n++
		}
	}
	return n, err
}

const (
	unknownLag = int64(1) << 62
	noSlot     = unknownLag - 1
)

// lag is how many bytes of WAL are to be decoded; unknownLag while nobody reads the slot; noSlot if nobody ever will: a standby that was
// promoted has none, and PostgreSQL gives one up that keeps too much WAL.
func (c *Capture) lag(ctx context.Context, conn *pgconn.PgConn) (int64, error) {
	rows, err := slots.Live(ctx, conn, c.cfg.Slot)
	if err == nil && (len(rows) == 0 || c.unreadable()) {
		return noSlot, nil
	}
	for _, row := range rows {
		if string(row[0]) == c.slotNow() && row[1] != nil {
			var lag int64
			_, err = fmt.Sscan(string(row[1]), &lag)
			return lag, err
		}
	}
	return unknownLag, err
}

// replace makes the new slot, and lets Run read it. The old one is of use until then, unless it is dead: then it only takes a place.
func (c *Capture) replace(ctx context.Context, conn *pgconn.PgConn, dead bool) (done bool, err error) {
	c.slots.Lock()
	defer c.slots.Unlock()
	old, names := c.slotNow(), slots.Names(c.cfg.Slot)
	name := names[0]
	if name == old {
		name = names[1]
	}
	if err := slots.Drop(ctx, conn, name); err != nil { // left by a crash
		return false, err
	}
	if dead {
		if err := slots.Drop(ctx, conn, old); err != nil {
			return false, err
		}
	}
	from, err := slots.Create(ctx, conn, name)
	if err != nil {
		return false, err
	}
	c.mu.Lock()
	c.slot, c.from = name, from
	c.mu.Unlock()
	select {
	case c.renewed <- struct{}{}:
	default:
	}
	if err := slots.Drop(ctx, conn, old); err != nil { // TendSlot does it
		c.cfg.Log.Warn("could not drop the old replication slot; will retry", logkey.Error, err)
	}
	return true, nil
}

// ownPrepared lists what PostgreSQL holds prepared of this node's own.
func (c *Capture) ownPrepared(ctx context.Context, conn *pgconn.PgConn) (own []mtm.GID, err error) {
	all, err := postgres.ListPrepared(ctx, conn)
	for _, gid := range all {
		if gid.Origin == c.cfg.Node {
			own = append(own, gid)
		}
	}
	return own, err
}

func (c *Capture) slotNow() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slot
}

// errSlotGone: what is prepared now would wait for ever. A new slot can be made only when nothing is prepared, as at the start of a daemon.
var errSlotGone = errors.New("the replication slot is lost: it was dropped, or PostgreSQL invalidated it (max_slot_wal_keep_size)")

// choose finds the slot to read: of two, which a crash may leave, the newer. It takes over where a new one begins. A replication connection takes
// simple queries only. errSlotGone: there is none.
func (c *Capture) choose(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	c.slots.Lock()
	defer c.slots.Unlock()
	names := slots.Names(c.cfg.Slot)
	for i := range names {
		names[i] = mtm.QuoteLiteral(slotName(names[i]))
	}
	res, err := conn.Exec(ctx, fmt.Sprintf("SELECT slot_name FROM pg_replication_slots WHERE slot_name IN (%s, %s) "+
		"AND confirmed_flush_lsn IS NOT NULL AND wal_status <> 'lost' ORDER BY confirmed_flush_lsn DESC LIMIT 1", names[0], names[1])).ReadAll()
	if err != nil {
		return "", err
	}
	if len(res[0].Rows) == 0 {
		return "", errSlotGone
	}
	var stale []*capturedTxn
	c.mu.Lock()
	if c.from > 0 {
		c.acked, c.delivered, c.idle = max(c.acked, c.from), max(c.delivered, c.from), max(c.idle, c.from)
		clear(c.expected)
		for gid, t := range c.user { // it has ended, or there would be no new slot
			delete(c.user, gid)
			stale = append(stale, t)
		}
		c.from, c.health = 0, slotHealth{}
	}
	c.slot = string(res[0].Rows[0][0])
	slot := c.slot
	c.mu.Unlock()
	for _, t := range stale {
		if err := t.abort(); err != nil {
			c.cfg.Log.Warn("could not remove a spill file", logkey.Error, err)
		}
	}
	return slot, nil
}
