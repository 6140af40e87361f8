package serial

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// snapshot is what is known of the open transaction's snapshot.
type snapshot struct {
	taken bool
	lower bool // the transaction is not serializable
	// due is true if the transaction is serializable, and is to be checked if it commits without a write.
	due     bool
	at      uint64
	failure *mtm.Error
}

func (f *Feature) known() *snapshot { return cmp.Or(f.snapshot.Load(), &snapshot{}) }

// takeSnapshot bounds the time of the transaction's snapshot. It returns two isolation levels, the access mode and the pending gids.
var takeSnapshot = plan.Declare("snapshot", plan.Qualify(`SELECT pg_catalog.concat_ws(';', pg_catalog.current_setting('transaction_isolation'), `+
	`pg_catalog.current_setting('default_transaction_isolation'), pg_catalog.current_setting('transaction_read_only'), `+
	`mtm.pending_gids())`))

const serializable = "serializable"

func (f *Feature) checksReports(s *plan.State) bool {
	return f.Likely && s.Node.ClusterLocks
}

// planSnapshot has the snapshot checked before a transaction's first read. A statement outside a block needs one for that.
func (f *Feature) planSnapshot(p *plan.Plan) {
	if !p.State.Began {
		f.snapshot.Store(nil)
	}
	if p.Where != plan.Wrapping {
		f.alone = p.Alone
	}
	f.byDefault = p.State.Status == plan.Idle && p.Where != plan.Explicit && f.lowerDefault == p.State.SetCount+1
	if !f.checksReports(p.State) || f.byDefault {
		return
	}
	if p.Kind != statement.Read || p.Locks != nil || p.Has(statement.OwnSchema) {
		p.Serializable = p.Kind == statement.Write
		return
	}
	// In a block of the gateway's, the steps of all statements come first. So several statements are checked only at their commit.
	if p.Serializable = true; p.Where.Open() && (p.Where != plan.Wrapping || f.alone) && p.Trial == nil && !f.known().taken {
		onlyReads := p.Where == plan.Wrapping && !p.Wrote()
		p.Before = append(p.Before, plan.Step{Job: func(_ context.Context, c plan.Conn) *mtm.Error { return f.checkSnapshot(c, c.Probe, onlyReads) }})
	}
}

// asker is plan.Conn.Ask or plan.Conn.Probe.
type asker func(...plan.Step) (string, *mtm.Error)

// modes is the result of takeSnapshot.
type modes struct {
	serializable, readOnly bool
	pending                []mtm.GID
}

func (f *Feature) askModes(c plan.Conn, ask asker) (modes, *mtm.Error) {
	answer, e := ask(takeSnapshot)
	words := strings.Split(answer, ";")
	if e != nil || len(words) != 4 {
		return modes{}, e
	}
	if f.lowerDefault = 0; words[1] != serializable {
		f.lowerDefault = c.State().SetCount + 1
	}
	return modes{words[0] == serializable, words[2] == "on", userGIDs(words[3])}, nil
}

// checkSnapshot decides at once about a transaction that cannot write, or is not expected to. Later conflicts then abort the writers.
func (f *Feature) checkSnapshot(c plan.Conn, ask asker, onlyReads bool) *mtm.Error {
	if f.known().taken {
		return nil
	}
	m, e := f.askModes(c, ask)
	if e != nil {
		return e
	}
	s := &snapshot{taken: true, lower: !m.serializable, due: m.serializable}
	defer f.snapshot.Store(s)
	if !s.due {
		return nil
	}
	s.at, s.failure = f.Certifier.CheckSnapshot(f.Since(), m.pending)
	if !onlyReads && !m.readOnly {
		return nil
	}
	s.failure = f.verdict(s)
	s.due = s.failure != nil
	return s.failure
}

func (f *Feature) verdict(s *snapshot) *mtm.Error {
	if s.failure != nil || !s.due {
		return s.failure
	}
	return f.Certifier.CheckReport(s.at)
}

// Chore implements plan.Feature. It checks a transaction that turns out to have written nothing.
func (f *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	known := f.known()
	if at != plan.BeforeLocalCommit || !f.checksReports(s) || f.byDefault || known.taken && !known.due || !s.Block.Ran() && !known.taken {
		return nil
	}
	return func(_ context.Context, c plan.Conn) *mtm.Error {
		if e := f.checkSnapshot(c, c.Ask, true); e != nil {
			return e
		}
		return f.verdict(f.known())
	}
}

// claim fills in the transaction's claim. Its queries precede the one that returns the isolation level, which must be the last.
func (f *Feature) claim(c *plan.Closing, claim *string) {
	gid := c.GID
	if c.Outdated || f.known().lower {
		return
	}
	if f.byDefault { // it is hardly serializable, and may not have run yet
		*claim = mtm.GID{Origin: gid.Origin, Gen: gid.Gen, Seq: 1}.String()
		return
	}
	c.Before = append(c.Before, plan.Step{Job: func(ctx context.Context, conn plan.Conn) *mtm.Error {
		m, e := f.askModes(conn, conn.Ask)
		if !m.serializable {
			return e
		}
		plain, pivot := f.Certifier.Claims(gid, f.Since(), m.pending)
		if *claim = plain; pivot == "" {
			return nil
		}
		is, e := f.isPivot(ctx, conn)
		if is {
			*claim = pivot
		}
		return e
	}})
}

var tryWrite = plan.Declare("is_pivot", "SELECT mtm.is_pivot()")

// isPivot errs towards true. PostgreSQL does not show a transaction's conflicts, but refuses a pivot's write to a table that a report has read.
// So the gateway's own connection reads one as a report, and the writer tries a write in a subtransaction. The report's rollback leaves no trace.
func (f *Feature) isPivot(ctx context.Context, writer plan.Conn) (is bool, failure *mtm.Error) {
	answer := ""
	_ = f.Own.Use(context.WithoutCancel(ctx), func(ctx context.Context, conn *pgx.Conn) error {
		// The sample takes a predicate lock on the table, and reads no page.
		_, err := conn.Exec(ctx, "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; SELECT FROM mtm.committing TABLESAMPLE SYSTEM (0)")
		if answer = ""; err == nil {
			answer, failure = writer.Ask(tryWrite)
		}
		if _, err = conn.Exec(ctx, "ROLLBACK"); err != nil {
			answer = "" // the report may have ended before the write
		}
		return err
	})
	return answer != "f", failure
}

func userGIDs(names string) (gids []mtm.GID) {
	for name := range strings.FieldsSeq(names) {
		if gid, ours := mtm.ParseUserName(name); ours {
			gids = append(gids, gid)
		}
	}
	return gids
}
