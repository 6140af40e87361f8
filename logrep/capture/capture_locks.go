package capture

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/lockwait"
)

// blocker holds a lock that the walsender waits for: a prepared transaction, or a session.
type blocker struct {
	gid mtm.GID
	pid uint32
}

const (
	stalledLooks = 2  // in a row that find a blocker, before it is ended
	workingLooks = 60 // the same, if it works, and so may end by itself

	// catalogPatience is how long an answer may take that needs PostgreSQL's catalogs: longer than one that needs none.
	catalogPatience = 4 * time.Second
)

// errGivesWay is for a transaction that somebody waits for who keeps PostgreSQL from decoding it. It is nowhere but here yet.
var errGivesWay = mtm.Conflict("Logical decoding of the transaction is blocked by an exclusive lock on a table or a catalog (ALTER TABLE, VACUUM FULL, CLUSTER, REINDEX).")

// Attend runs ask, which needs PostgreSQL's catalogs. Who wants one of them to himself waits for each transaction that has changed it, and keeps
// everybody else waiting, new sessions and the walsender included: if that is to decode such a transaction, for ever. So while ask has no answer, what is
// prepared and not decoded gives way.
func (c *Capture) Attend(ask func() error) error {
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(catalogPatience):
				c.giveWay()
			}
		}
	}()
	return ask()
}

func (c *Capture) giveWay() {
	c.mu.Lock()
	var late []mtm.GID
	for gid, e := range c.expected {
		if time.Since(e.since) > catalogPatience/2 {
			late = append(late, gid)
		}
	}
	c.mu.Unlock()
	for _, gid := range late {
		c.givesWay(gid, "the system catalogs are locked, or PostgreSQL is not responding")
	}
}

// givesWay ends what is prepared and not decoded, once; false: it is neither, or was ended.
func (c *Capture) givesWay(gid mtm.GID, why string) bool {
	c.mu.Lock()
	e := c.expected[gid]
	first := e != nil && !e.gaveWay
	if first {
		e.gaveWay = true
	}
	c.mu.Unlock()
	if first {
		c.cfg.Log.Warn("aborting a prepared transaction to unblock logical decoding", logkey.GID, gid.String(), "why", why)
		c.sink.Refused(gid, 0, errGivesWay)
	}
	return first
}

// Unblock looks, over conn, for who keeps PostgreSQL from decoding, and ends what two looks in a row have found. A walsender opens
// the row type of each composite value that it has not met before: a transaction that makes, alters or locks such a type, or its
// table, and writes a value of it, keeps its own decoding waiting, and with it all that comes later; for ever, once it is
// prepared. It is to be called about once a second, by one goroutine; its error is conn's.
//
// A session that works, as VACUUM FULL of a catalog does, is given longer, and one that rewrites a table or makes an index all the time it needs.
// It does not work if it waits for its client, or for a lock whose holder does not work.
func (c *Capture) Unblock(ctx context.Context, conn *pgconn.PgConn) error {
	if c.asks.Conn != conn {
		s, err := lockwait.Prepare(ctx, conn, lockwait.Conflicts)
		if err != nil {
			return err
		}
		c.asks = s
	}
	waits, err := c.asks.Waits(ctx, c.walsender.Load())
	if err != nil {
		return err
	}
	found := map[blocker]int{}
	for _, w := range waits {
		b := blocker{pid: w.Blocker}
		gid, ours := mtm.ParseGID(w.GID)
		if user, ok := mtm.ParseUserName(w.GID); ok { // the announcement that has not come is to be aborted
			gid, ours = user, true
		}
		switch {
		case w.Blocker == 0 && ours && w.Conflicts():
			b.gid = gid
		case w.Blocker == 0:
			continue
		case w.Backend != "client backend", strings.HasPrefix(w.App, "mtm_"):
			// It is not to be ended, but it may wait for a transaction that is not decoded: an apply worker that alters its table does.
			if _, err := c.endAwaited(ctx, b.pid); err != nil {
				return err
			}
			continue
		}
		found[b] = c.blockers[b] + 1
		if b.pid != 0 {
			if gaveWay, err := c.endAwaited(ctx, b.pid); err != nil {
				return err
			} else if gaveWay {
				found[b] = 0 // its end takes a moment
				continue
			}
		}
		if found[b] < stalledLooks {
			continue
		}
		if b.pid != 0 {
			spared, err := c.working(ctx, w, found[b] < workingLooks)
			if err != nil {
				return err
			}
			if spared {
				continue
			}
		}
		if b.pid == 0 && c.echoing.Load() && c.givesWay(b.gid, "decoding needs its lock for a transaction of another node") {
			continue
		}
		if b.pid == 0 {
			c.cfg.Log.Warn("a prepared transaction blocks logical decoding", logkey.GID, w.GID,
				logkey.Hint, "if a user prepared it, find its name in mtm.prepared and run ROLLBACK PREPARED on another node")
		}
		if c.sink.Stalled(b.gid, b.pid) || b.pid == 0 {
			continue
		}
		c.cfg.Log.Warn("terminating a session that blocks logical decoding", logkey.PID, b.pid)
		if err := c.asks.TerminateBlocker(ctx, w); err != nil {
			return err
		}
	}
	c.blockers = found
	return nil
}

// endAwaited has those give way that session pid waits for, and that are not decoded as the walsender waits for pid.
func (c *Capture) endAwaited(ctx context.Context, pid uint32) (found bool, err error) {
	waits, err := c.asks.Waits(ctx, pid)
	for _, w := range waits {
		gid, ours := mtm.ParseGID(w.GID)
		if ours && w.Conflicts() && c.givesWay(gid, "a session that blocks logical decoding is waiting for it") {
			found = true
		}
	}
	return found, err
}

// working reports whether the session that the walsender waits for in w may end by itself. If not young, it must be seen to rewrite a table or
// to make an index. One whose own transaction is being decoded never does: it would keep the lock when prepared.
func (c *Capture) working(ctx context.Context, w lockwait.Wait, young bool) (bool, error) {
	if decoded, err := c.asks.Runs(ctx, w.Blocker, c.inXID.Load()); err != nil || decoded {
		return false, err
	}
	return c.asks.Working(ctx, w, young)
}
