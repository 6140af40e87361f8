package pgmonitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// This file has each run of PostgreSQL checked (content.go) before mtmd stamps it, so that an older copy never gets the stamp that it lacks.

// server is a run of PostgreSQL, and how far it is.
type server struct {
	started  string
	timeline uint64
	lsn      uint64 // flushed
	stamp    uint64 // the highest one in the replication origins of the sessions that finish transactions
}

const serverSQL = `SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time()), ('x' || pg_catalog.substr(pg_catalog.pg_walfile_name(at), 1, 8))::bit(32)::int8,
	at - '0/0', (SELECT coalesce(pg_catalog.max(remote_lsn - '0/0'), 0) FROM pg_catalog.pg_show_replication_origin_status() WHERE external_id ~ '^mtm_f[0-9]+$')
	FROM pg_catalog.pg_current_wal_flush_lsn() at`

// askServer works in any database. A standby gives an error (55000): it may be promoted some day.
func askServer(ctx context.Context, conn *pgconn.PgConn) (s server, err error) {
	result := conn.ExecParams(ctx, serverSQL, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return s, result.Err
	}
	row := result.Rows[0]
	s.started = string(row[0])
	for i, to := range []*uint64{&s.timeline, &s.lsn, &s.stamp} {
		if *to, err = strconv.ParseUint(string(row[i+1]), 10, 64); err != nil {
			return s, fmt.Errorf("read the position of PostgreSQL: %w", err)
		}
	}
	return s, nil
}

// keepsWAL reports whether the positions in the WAL of was may still be valid in s.
func (s server) keepsWAL(was server) bool { return s.timeline == was.timeline && s.lsn >= was.lsn }

// continues reports whether s is the same run as was. A virtual machine that is put back with its memory keeps its start time.
func (s server) continues(was server) bool {
	return s.started == was.started && s.keepsWAL(was) && s.stamp >= was.stamp
}

// checked is the run of PostgreSQL that has passed the check.
type checked struct {
	turn chan struct{} // capacity 1: held during a check

	mu sync.Mutex
	verdict
}

type verdict struct {
	server  server
	checks  int
	refusal error // final for this process
}

func (c *checked) get() verdict {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verdict
}

// advance takes what PostgreSQL has said since before. Several may ask at the same time, and be answered in any order.
func (c *checked) advance(before verdict, now server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.checks == before.checks && now.continues(c.server) {
		c.server = now
	}
}

func (c *checked) set(now server, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdict = verdict{server: now, checks: c.checks + 1, refusal: refusal}
}

// errExchanged ends a process whose memory no longer fits PostgreSQL, although its journal does.
var errExchanged = errors.New("PostgreSQL was replaced by a copy or a standby while mtmd ran; it has what the journal requires: start mtmd again")

// final reports whether err ends this process.
func final(err error) bool {
	_, back := errors.AsType[*goneBackError](err)
	return back || errors.Is(err, errExchanged)
}

// Admit fails unless the server of conn has passed the check. It checks a server that has been restarted. It implements logrep.Stamps.
func (mon *Monitor) Admit(ctx context.Context, conn *pgconn.PgConn) error {
	for {
		before := mon.checked.get()
		if before.refusal != nil {
			return before.refusal
		}
		now, err := askServer(ctx, conn)
		if err != nil {
			return err
		}
		if now.continues(before.server) {
			mon.checked.advance(before, now)
			return nil
		}
		if err := mon.checkAgain(ctx, before, now); err != nil {
			return err
		}
	}
}

// checkAgain checks the run now in place of before, unless somebody else has been faster.
func (mon *Monitor) checkAgain(ctx context.Context, before verdict, now server) error {
	select {
	case mon.checked.turn <- struct{}{}:
		defer func() { <-mon.checked.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if mon.checked.get().checks != before.checks {
		return nil
	}
	conn, err := mon.cfg.Connect(ctx, pgpool.Admit)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	found, has, err := mon.check(ctx, conn)
	switch {
	case err != nil && !final(err):
		return err
	case err != nil:
	case found.started != now.started:
		return errors.New("the setting postgres leads to more than one server")
	case !found.keepsWAL(before.server) || mon.cfg.Undone(has.prepared, has.recovered):
		err = errExchanged
	}
	mon.checked.set(found, err)
	return err
}

// check compares the home database's server with the journal; goneBackError: one of them is an older copy.
func (mon *Monitor) check(ctx context.Context, conn *pgx.Conn) (now server, has content, err error) {
	log := mon.cfg.Journal
	from, last := log.ReplayFrom(), log.Last() // first: PostgreSQL must not be asked before it has what they say
	mark := mon.notes.get()
	noted, err := schema.ReadJournal(ctx, conn)
	if err != nil {
		return now, has, err
	}
	if now, err = askServer(ctx, conn.PgConn()); err != nil {
		return now, has, err
	}
	if err := mon.meetJournal(noted, now.stamp); err != nil { // first: an older journal may take a sound PostgreSQL for another one
		return now, has, err
	}
	if what := mark.lacking(noted, now, from); what != "" {
		return now, has, olderCopy(what)
	}
	if has, err = readContent(ctx, conn); err != nil {
		return now, has, err
	}
	if now, err = askServer(ctx, conn.PgConn()); err != nil {
		return now, has, err
	}
	if has.stamp = max(now.stamp, noted.Record); !mark.stamped() || has.stamp >= last {
		return now, has, nil
	}
	has.ended = sync.OnceValue(func() []mtm.Ended {
		ends, _ := mon.cfg.Ends(ctx) // what cannot be read proves nothing
		return ends
	})
	claims := newClaims(mon.cfg.NodeID)
	err = log.Replay(from, func(index uint64, r mtm.Record) error {
		if index > last {
			return nil
		}
		return claims.add(index, r)
	})
	if err != nil {
		return now, has, err
	}
	what, err := claims.lacking(has, mon.notes.get().Waived)
	if what != "" {
		return now, has, cmp.Or(ctx.Err(), olderCopy(what))
	}
	return now, has, err
}

func olderCopy(lacks string) error {
	return &goneBackError{fmt.Errorf("PostgreSQL lacks %s: it was restored from an older copy, or is a standby that had not received everything: %s", lacks, store.AddAnew)}
}

// goneBackError: PostgreSQL, or the journal, is not what it was, and never will be.
type goneBackError struct{ error }
