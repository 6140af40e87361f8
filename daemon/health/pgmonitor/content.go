package pgmonitor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file decides whether PostgreSQL has everything that the journal counts on. docs/contributing/design.md ("An older copy") has the argument.
//
// A stamp is the index of a durable journal record, which mtmd has committed in PostgreSQL. A server with stamp n has all that had happened in it
// when record n was written. The records after n must each be borne out by something else in the server.

// xactStatus is what pg_xact_status says.
type xactStatus string

const (
	xactCommitted  xactStatus = "committed"
	xactAborted    xactStatus = "aborted"
	xactInProgress xactStatus = "in progress"
	xactUnknown    xactStatus = "" // not assigned yet, or too old
)

// content is what PostgreSQL shows of mtmd's work.
type content struct {
	stamp     uint64    // the highest one
	prepared  []mtm.GID // in all databases
	recovered uint64    // the position in mtm.recovered

	status func(xid uint64) (xactStatus, error)
	ended  func() []mtm.Ended // the ends of prepared transactions in the WAL that the slot retains
}

const preparedSQL = `SELECT ARRAY(SELECT gid FROM pg_prepared_xact()), coalesce((SELECT max(at) FROM mtm.recovered), 0)::int8`

// readContent leaves the stamp to its caller, who must read it afterwards: a transaction that ends meanwhile is then in one of the two.
func readContent(ctx context.Context, conn *pgx.Conn) (c content, err error) {
	var names []string
	if err := conn.QueryRow(ctx, preparedSQL).Scan(&names, &c.recovered); err != nil {
		return c, fmt.Errorf("read the prepared transactions and the position of recovery: %w", err)
	}
	for _, name := range names {
		if gid, ours := mtm.ParseGID(name); ours {
			c.prepared = append(c.prepared, gid)
		}
	}
	c.status = func(xid uint64) (status xactStatus, err error) {
		err = conn.QueryRow(ctx, `SELECT coalesce(pg_xact_status($1::int8::text::xid8), '')`, xid).Scan(&status)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "22023" {
			return xactUnknown, nil
		}
		return status, err
	}
	return c, nil
}

// claim is what the journal says of one transaction.
type claim struct {
	names     []mtm.GID // under which PostgreSQL prepares it
	xid       uint64    // if it is held open instead
	recovered bool      // it came undecided from a donor, so only its commit shows that it was prepared here
	since     uint64    // the first record that shows that PostgreSQL had it; 0: none does
	committed uint64    // the record of its commit; 0: there is none
	aborted   bool
}

// claims is what the journal says of PostgreSQL.
type claims struct {
	self  mtm.NodeID
	core  *coordinator.Node // knows what a start would still finish
	txns  map[mtm.GID]*claim
	order []mtm.GID

	recovered uint64   // the position that mtm.recovered had reached
	pending   []uint64 // higher positions that were journaled, ascending
	settled   int      // how many of pending the checkpoint that is being read does not repeat
	forgotten map[mtm.NodeID]uint64
}

func newClaims(self mtm.NodeID) *claims {
	core := coordinator.New(coordinator.Config{ID: self})
	return &claims{self: self, core: core, txns: map[mtm.GID]*claim{}, forgotten: map[mtm.NodeID]uint64{}}
}

// add takes in the journal's records, oldest first. A checkpoint repeats records, so the first of each kind counts.
func (cs *claims) add(index uint64, r mtm.Record) error {
	cs.core.Replay(r)
	switch r := r.(type) {
	case mtm.RecPrepare:
		cs.addPrepare(index, r)
	case mtm.RecVote:
		cs.txns[r.GID].wasPrepared(index)
	case mtm.RecAccept:
		if c := cs.txns[r.GID]; r.Commit && c != nil && !c.recovered { // a commit is proposed after all members have voted
			c.wasPrepared(index)
		}
	case mtm.RecDecide:
		if c := cs.txns[r.GID]; c != nil && !r.Commit {
			c.aborted = true
		} else if c != nil && c.committed == 0 {
			c.wasPrepared(index)
			c.committed = index
		}
	case mtm.RecRecover:
		delete(cs.txns, r.GID)
		if i, repeated := slices.BinarySearch(cs.pending, r.At); repeated {
			cs.settled = min(cs.settled, i)
		} else {
			cs.pending = append(cs.pending, r.At)
		}
	case mtm.RecVoid:
		cs.recovered, cs.pending, cs.settled = max(cs.recovered, r.Above), nil, 0
	case mtm.RecMark:
		cs.applied(len(cs.pending))
	case mtm.RecForget: // a donor's mark makes the node forget what it has recovered, some time before its own mark
		if r.Origin != cs.self && r.Upto > cs.forgotten[r.Origin] {
			cs.forgotten[r.Origin] = r.Upto
			cs.applied(len(cs.pending))
		}
	case mtm.RecCheckpoint:
		cs.settled = len(cs.pending)
	case mtm.RecCheckpointEnd:
		cs.applied(cs.settled)
	}
	return nil
}

// addPrepare: another node's transaction is journaled before it is applied, this node's own after PostgreSQL has it.
func (cs *claims) addPrepare(index uint64, r mtm.RecPrepare) {
	if c := cs.txns[r.GID]; c != nil && c.recovered == r.Recovered || r.Payload.Has(mtm.PayloadEmpty) {
		return
	}
	c := &claim{names: []mtm.GID{r.GID}, recovered: r.Recovered}
	cs.txns[r.GID], cs.order = c, append(cs.order, r.GID)
	if r.GID.Origin != cs.self || r.Recovered {
		return
	}
	c.since = index
	if !r.Payload.Parts.IsZero() {
		c.names = r.Payload.Parts.Of(r.GID)
	} else if r.Payload.Has(mtm.PayloadStreamed) {
		c.xid = uint64(r.LSN)
	}
}

func (c *claim) wasPrepared(index uint64) {
	if c != nil && c.since == 0 {
		c.since = index
	}
}

// applied counts the first n of the pending positions as reached.
func (cs *claims) applied(n int) {
	if n > 0 {
		cs.recovered = max(cs.recovered, cs.pending[n-1])
	}
	cs.pending, cs.settled = cs.pending[n:], 0
}

// lacking names something that the journal counts on and that PostgreSQL lacks, or nothing. Transactions that were in PostgreSQL by record
// waived may have ended without a stamp.
func (cs *claims) lacking(has content, waived uint64) (what string, err error) {
	if has.recovered < cs.recovered {
		return "transactions that this node has recovered", nil
	}
	for _, gid := range cs.order {
		c := cs.txns[gid]
		if c == nil || c.since == 0 || c.aborted {
			continue
		}
		stamped, there := c.since <= max(has.stamp, waived), false
		if c.xid == 0 {
			there = !slices.ContainsFunc(c.names, func(name mtm.GID) bool { return !cs.hasPrepared(has, name, c, stamped) })
		} else if there, err = hasOpen(has, c, stamped); err != nil {
			return "", fmt.Errorf("read the status of transaction %v: %w", gid, err)
		}
		if !there {
			return "transaction " + c.names[0].String(), nil
		}
	}
	return "", nil
}

// hasPrepared reports whether PostgreSQL has ended the transaction, or holds it in a way that lets a start end it as the cluster did.
func (cs *claims) hasPrepared(has content, name mtm.GID, c *claim, stamped bool) bool {
	if !slices.Contains(has.prepared, name) {
		// A start reports a commit that was rolled back by hand only as long as it remembers the transaction.
		forgottenCommit := c.committed > has.stamp && cs.core.Standing(name) == coordinator.StandingClosed
		if stamped && !forgottenCommit {
			return true
		}
		for _, e := range slices.Backward(has.ended()) {
			if e.GID == name && !e.User {
				return e.Commit || !forgottenCommit
			}
		}
		return stamped
	}
	switch cs.core.Standing(name) {
	case coordinator.StandingUndecided, coordinator.StandingPresumed, coordinator.StandingCommitted:
		return true
	}
	return c.committed == 0
}

// hasOpen is hasPrepared for a held-open transaction. A stamp precedes its COMMIT; without that stamp, its ID may be another transaction's.
func hasOpen(has content, c *claim, stamped bool) (bool, error) {
	if stamped && c.committed <= has.stamp {
		return true, nil
	}
	status, err := has.status(c.xid)
	if c.committed != 0 {
		return stamped && status == xactCommitted, err
	}
	return status == xactAborted || status == xactInProgress, err // a start prepares it again
}
