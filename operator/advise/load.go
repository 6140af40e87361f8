package advise

import (
	"context"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator/turns"
	"mtm/internal/text/units"
)

// Writers on different nodes wait for each other, except for the new keys and slow statements of a long transaction, and while busy nodes share the turn (docs/locks.md).
// This file looks for signs of both. They matter to a role that changes rows in blocks under READ COMMITTED: the gateway retries
// single statements, and at a higher level one server gives 40001 too.

const (
	// Nodes share the turn if more than one would be writing at a time, which takes about busyRate commits in a second.
	busyRate, busyBlocks = 100, 1000
	// Transactions that mostly update a table of up to hotRows rows meet too often for the turn to be shared.
	hotRows = 48

	holdLimit   = float64(turns.MarkLimit) / float64(turns.Millisecond)
	strictLimit = holdLimit * turns.StrictFactor
)

//go:embed load.sql
var loadSQL string

// activity is the row of load.sql. Times are in milliseconds.
type activity struct {
	Database       string // quoted
	OtherDatabases []string
	StrictRoles    []string // those with mtm.turns = strict; an empty name stands for all
	RetryingRoles  []string // the same for a default above READ COMMITTED
	Idle           float64  // in transactions, since the database's statistics were reset
	Transactions   float64
	HotUpdates     float64 // of the table of up to hotRows rows that has most
}

func (s *survey) readActivity(ctx context.Context, tx pgx.Tx) (err error) {
	rows, _ := tx.Query(ctx, loadSQL, hotRows) // CollectOneRow returns the error
	s.activity, err = pgx.CollectOneRow(rows, pgx.RowToStructByPos[activity])
	if others := s.activity.OtherDatabases; len(others) > 0 {
		s.gap(otherDatabases, units.Count(len(others), "other database")+", such as "+others[0], "repeat in each that the application uses")
	}
	return err
}

// habits is what one role's statements show of its transactions.
type habits struct {
	blocks, isolated, serializable float64 // how many began at all, above READ COMMITTED, and as SERIALIZABLE; none is READ ONLY
	changes                        float64 // statements that changed rows
}

// note counts a statement. A level that is set for a session counts for all blocks.
func (h *habits) note(w words, calls float64) {
	if w.some(phrase("read", "only")) {
		return
	}
	if w.is(0, "begin", "start") {
		h.blocks += calls
	}
	if w.some(phrase("session", "characteristics")) || w.some(func(w words, i int) bool { return w.says(i, "default_transaction_isolation") }) {
		calls = manyBlocks
	}
	if w.some(either(phrase("level", "serializable"), setsSerializable)) {
		h.serializable += calls
		h.isolated += calls
	} else if w.some(func(w words, i int) bool {
		return w.phrase(i, "level", "repeatable") || setsIsolation(w, i) && w.says(i+2, "repeatable read")
	}) {
		h.isolated += calls
	}
}

const manyBlocks = 1e18

func covers(roles []string, role string) bool {
	return slices.Contains(roles, "") || slices.Contains(roles, role)
}

// judgeLoad finds longTransaction, veryLongTransaction and busyWriters.
func (s *survey) judgeLoad(graph callGraph) {
	statements := s.sourcesThat(func(src *source) bool { return src.recorded != nil && len(src.statements) > 0 })
	byRole, changing := map[string]*habits{}, map[*source]bool{}
	var all, blocks float64
	for _, src := range statements {
		r := src.recorded
		if byRole[r.Role] == nil {
			byRole[r.Role] = &habits{}
		}
		byRole[r.Role].note(src.statements[0].words, r.Calls)
		all += r.Calls
		for callee := range graph.reach(src) {
			changing[src] = changing[src] || r.repeats() && slices.Contains(callee.kinds, changesRows)
		}
		if changing[src] {
			byRole[r.Role].changes += r.Calls
		}
	}
	for role, h := range byRole {
		blocks += h.blocks
		s.mostlySerializable = s.mostlySerializable || h.serializable > 0 && 2*h.serializable >= h.blocks
		if h.changes == 0 || 2*h.isolated >= h.blocks || covers(s.activity.RetryingRoles, role) {
			delete(byRole, role)
		}
	}
	for _, src := range statements {
		if r := src.recorded; byRole[r.Role] != nil && (changing[src] || anywhere(src.statements, call("pg_sleep", "pg_sleep_for"))) {
			mean, took := r.all.withoutLongest()
			if s.onNode() { // all writes of a moment may have waited for a node that failed
				took = mean
			}
			s.addLong(r.Role, took, r.all.object+", which took ", veryLongTransaction)
		}
	}
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		if !s.onNode() { // mtmd's sessions count too, and waits for the turn
			// The database's statistics may be the older ones, and then have more transactions than there are statements.
			// One forgotten block can make up all of that time, so it never asks for more than the setting.
			idle := s.activity.Idle / (blocks * max(1, s.activity.Transactions/all))
			s.addLong(role, idle, "transaction blocks, whose mean wait for their client is ", longTransaction)
		}
		n := min(byRole[role].blocks, byRole[role].changes)
		if rate := n / s.recordedFor; n >= busyBlocks && rate >= busyRate && 2*s.activity.HotUpdates < n && !covers(s.activity.StrictRoles, role) {
			s.add(busyWriters, fmt.Sprintf("role %s, with %.0f transactions in a second", role, rate))
		}
	}
}

// addLong reports a transaction of a role that took ms, if no writer waits that long for a mark. That time is appended to object.
func (s *survey) addLong(role string, ms float64, object string, gravest Kind) {
	object += (time.Duration(ms) * time.Millisecond).Round(100 * time.Millisecond).String()
	if ms > strictLimit && gravest == veryLongTransaction {
		s.add(veryLongTransaction, object)
	} else if ms > holdLimit && !covers(s.activity.StrictRoles, role) {
		s.add(longTransaction, object)
	}
}
