package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

// A slot delivers in order. So what is prepared behind much WAL, of a recovery say, or of what precedes a crash, waits until all of
// that is decoded (15 to 25 MB/s on a processor of its own, on 15), and holds its rows on every node meanwhile. Nobody needs what a
// node did while it was out of the cluster; so before it comes back its slot is replaced by a new one.

const (
	renewLag   = 1 << 20          // bytes of WAL that may be left to decode: Capture.renewLag
	renewLimit = 10 * time.Second // then the node comes back all the same
	renewPause = 100 * time.Millisecond
)

var (
	errRenewed       = errors.New("the slot was replaced")
	errUsersPrepared = errors.New("cannot replace the slot while users have prepared transactions")
)

// Renew makes sure that what is prepared from now on is delivered soon and whole, in all databases. It replaces the slot if there is much to decode
// yet, or after a loss (Config.SlotLost). It gives what PostgreSQL holds prepared under gids of this node after that: of these, what was not
// delivered never will be. Call it while no session may prepare anything, from one goroutine.
//
// After an error the old slot may still have much to decode, or be lost. In the second case Renew gives the prepared transactions too. The caller
// must roll back those that were not delivered, since PostgreSQL creates no slot before they have ended, and call Renew again.
func (c *Capture) Renew(ctx context.Context) ([]mtm.GID, error) {
	defer c.waits.refuse()()
	c.Rest(false)
	defer c.restless.Store(false)
	deadline := time.Now().Add(renewLimit)
	conn, err := c.connectToRenew(ctx)
	if err != nil {
		return nil, err
	}
	defer postgres.CloseConn(conn)
	for {
		lag, err := c.lag(ctx, conn)
		switch lost := c.losses.pending(); {
		case err != nil:
			return nil, err
		case lag == noSlot || len(lost) > 0:
			failed := c.replaceLost(ctx, conn, lost, lag == noSlot)
			own, err := c.ownPrepared(ctx, conn)
			return own, cmp.Or(failed, err)
		case lag <= c.renewLag:
			return nil, nil
		case time.Now().After(deadline):
			return nil, context.DeadlineExceeded
		case lag != unknownLag:
			if err := noUsersPrepared(ctx, conn); err != nil {
				return nil, err
			}
			log, err := c.cfg.Log.With("bytes", lag), c.replace(ctx, conn, false)
			if err == nil {
				log.Info("replaced the replication slot to skip decoding of recovered transactions")
				return c.ownPrepared(ctx, conn)
			}
			if pgpool.SQLState(err) == codeNoFreeSlot {
				return nil, err
			}
			taskReplace.FailedAs(log, slog.LevelInfo, logkey.Err, err)
		}
		if err := await.Sleep(ctx, renewPause); err != nil {
			return nil, err
		}
	}
}

func (c *Capture) connectToRenew(ctx context.Context) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, renewLimit)
	defer cancel()
	return c.cfg.Connect(ctx, pgpool.Slot, map[string]string{"statement_timeout": postgres.Milliseconds(slots.CreateTimeout)})
}

// noUsersPrepared returns errUsersPrepared if something is prepared that is none of the cluster's own. A slot is made only when all that is
// prepared has ended, and users may take their time.
func noUsersPrepared(ctx context.Context, conn *pgconn.PgConn) error {
	rows, err := postgres.Query(ctx, conn, "SELECT gid FROM pg_prepared_xacts")
	for _, row := range rows {
		_, _, recovered := postgres.ParseRecoveredName(string(row[0]))
		if _, ours := mtm.ParseGID(string(row[0])); !ours && !recovered {
			return errUsersPrepared
		}
	}
	return err
}

const (
	unknownLag = int64(1) << 62
	noSlot     = unknownLag - 1
)

// lag is how many bytes of WAL are to be decoded; unknownLag while nobody reads the slot; noSlot if nobody ever will: a standby that was
// promoted has none, and PostgreSQL gives one up that keeps too much WAL.
func (c *Capture) lag(ctx context.Context, conn *pgconn.PgConn) (int64, error) {
	rows, err := slots.Live(ctx, conn, c.cfg.Slot)
	if err == nil && len(rows) == 0 {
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
func (c *Capture) replace(ctx context.Context, conn *pgconn.PgConn, dead bool) error {
	c.slots.Lock()
	defer c.slots.Unlock()
	old, names := c.slotNow(), slots.Names(c.cfg.Slot)
	name := names[0]
	if name == old {
		name = names[1]
	}
	if err := slots.Drop(ctx, conn, name); err != nil { // left by a crash
		return err
	}
	if dead {
		if err := slots.Drop(ctx, conn, old); err != nil {
			return err
		}
	}
	from, err := slots.Create(ctx, conn, name)
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.slot, c.from = name, from
	c.mu.Unlock()
	c.losses.replaced()
	await.Signal(c.renewed)
	c.cfg.Revival.Tell()                               // streams that have failed need not wait for their next attempt
	if err := slots.Drop(ctx, conn, old); err != nil { // TendSlot does it
		c.cfg.Log.Warn("could not drop the old replication slot; will retry", logkey.Err, err)
	}
	return nil
}

// ownPrepared lists what PostgreSQL holds prepared of this node's own, in all databases.
//
// For a user's transaction it lists the announcement, once, since no slot may be left to tell that the PREPARE has landed. The rollback of an
// announcement rolls back the user's transaction too, unless mtm.prepared lists that.
func (c *Capture) ownPrepared(ctx context.Context, conn *pgconn.PgConn) (own []mtm.GID, err error) {
	rows, err := postgres.Query(ctx, conn, "SELECT gid FROM pg_prepared_xacts ORDER BY prepared")
	if err != nil {
		return nil, err
	}
	var announced []mtm.GID
	for _, row := range rows {
		if gid, ours := mtm.ParseGID(string(row[0])); ours && gid.Origin == c.cfg.Node {
			own = append(own, gid)
		} else if gid, users := mtm.ParseUserName(string(row[0])); users && gid.Origin == c.cfg.Node {
			if announced = append(announced, gid); !slices.Contains(c.announced, gid) {
				c.cfg.Catalog.Announces(gid)
				own = append(own, gid)
			}
		}
	}
	c.announced = announced
	return own, nil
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
		c.from = 0
	}
	c.slot = string(res[0].Rows[0][0])
	slot := c.slot
	c.mu.Unlock()
	for _, t := range stale {
		if err := t.abort(); err != nil {
			c.cfg.Log.Warn("could not remove a spill file", logkey.Err, err)
		}
	}
	return slot, nil
}
