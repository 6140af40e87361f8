package certify

import (
	"math"

	"mtm/internal/mtm"
)

// Mark is a logical clock that advances when a SERIALIZABLE transaction's commit becomes visible on this node. A session reads it before taking a
// snapshot. Commits with a later Mark count as concurrent with the session's transaction, and are checked for conflicts with it.
type Mark uint64

// never is a Mark later than all others. It is the visibility time of a transaction in flight, which no snapshot sees.
const never Mark = math.MaxUint64

// Transaction is a SERIALIZABLE transaction that is about to commit.
type Transaction struct {
	GID    mtm.GID
	Age    uint64
	Access mtm.Access

	// Pending lists the announcements of the transactions that are pending in this one's snapshot, and so may conflict with it. Only Register uses
	// the list.
	Pending []mtm.GID
}

// olderThan reports whether t wins a conflict against u. It uses the coordinator's order: generation, then age, then GID.
func (t Transaction) olderThan(u Transaction) bool {
	switch {
	case t.GID.Gen != u.GID.Gen:
		return t.GID.Gen < u.GID.Gen
	case t.Age != u.Age:
		return t.Age < u.Age
	}
	return t.GID.Less(u.GID)
}

// Conflict says why a transaction must abort.
type Conflict struct {
	With  mtm.GID       // With is the transaction that wins the conflict, or zero if it is among the commits that this node has recovered.
	Table mtm.TableName // Table is the table that one transaction reads and the other writes, or zero if that is not known.
	// Pending is true if the winner was pending in the loser's snapshot. The loser's error message then says so.
	Pending bool
}

// Victim is a local transaction that must abort, and the conflict that it has lost.
type Victim struct {
	GID mtm.GID
	Conflict
}

// local is a local transaction that has passed Register, and is still committing.
type local struct {
	Transaction
	own summary
	// overtaken holds the tables read and written by remote transactions that committed here while this local one was committing. Until it is visible
	// too, those still count as concurrent with every new transaction, which aborts if it conflicts with them. Otherwise transactions on two nodes
	// could see the commits in opposite orders.
	overtaken summary
	decided   bool // decided is true once the cluster has decided to commit the transaction. Remote ones are then no longer checked against it.
}

// remote is a remote transaction that has passed Arrive, and is not finished here yet.
type remote struct {
	own     summary
	decided bool // decided is true once the cluster has decided to commit the transaction. This entry then stays until the commit is visible here.
}

// History records which tables SERIALIZABLE transactions have read and written, so that one node can detect conflicts between its own and
// those of other nodes. Its size is bounded by the transactions in flight, maxTables and maxAnnouncements. The zero value is ready. It is
// not safe for concurrent use.
type History struct {
	now Mark
	// committed holds, for each table, the last committed remote transactions that read and wrote it, and when they became visible here. A local
	// transaction with an older snapshot is checked against them.
	committed summary
	locals    map[mtm.GID]*local
	remotes   map[mtm.GID]*remote
	announced announcements
}

// Mark returns the current logical timestamp. A session reads it before taking a snapshot, so that its commit can later be checked against the
// transactions that the snapshot may have missed.
func (h *History) Mark() Mark { return h.now }

// Register checks the local transaction t for read-write conflicts with concurrent remote ones. since is the result of Mark from before t's snapshot.
// Call Register before this node proposes to commit t. If it reports a conflict, t must abort. Otherwise the caller must later pass t's outcome to
// Decided.
func (h *History) Register(t Transaction, since Mark) (Conflict, bool) {
	if c, found := h.pendingConflict(t); found {
		return c, true
	}
	if c, found := h.committed.conflict(since, t.Access); found {
		return c, true
	}
	for _, r := range h.remotes {
		if c, found := r.own.conflict(since, t.Access); found {
			return c, true
		}
	}
	for _, l := range h.locals {
		if c, found := l.overtaken.conflict(since, t.Access); found {
			return c, true
		}
	}
	if h.locals == nil {
		h.locals = map[mtm.GID]*local{}
	}
	h.locals[t.GID] = &local{Transaction: t, own: summarize(t.GID, t.Access)}
	return Conflict{}, false
}

// Arrive checks a remote transaction for read-write conflicts with local ones before this node votes on it; the older wins. If refusal is not nil,
// the vote must be no. Otherwise the caller must abort the victims before the vote, except those whose commit it has already proposed, and call
// Decided later. Arrive may be called again for the same transaction.
func (h *History) Arrive(t Transaction) (victims []Victim, refusal *Conflict) {
	for gid, l := range h.locals {
		// Skip a local transaction l that is decided to commit. A commit needs every node's vote, so t's origin has prepared l, and has already
		// checked the two for conflicts.
		if l.decided {
			continue
		}
		c, found := l.own.conflict(0, t.Access)
		switch {
		case !found:
		case l.olderThan(t):
			return nil, &c
		default:
			victims = append(victims, Victim{gid, Conflict{With: t.GID, Table: c.Table}})
		}
	}
	h.addRemote(t.GID, t.Access)
	return victims, nil
}

// Inherit records a transaction that was prepared before the History was created. Its tables are unknown, so it conflicts with all others.
func (h *History) Inherit(gid mtm.GID) { h.addRemote(gid, everything) }

func (h *History) addRemote(gid mtm.GID, access mtm.Access) {
	if h.remotes == nil {
		h.remotes = map[mtm.GID]*remote{}
	}
	h.remotes[gid] = &remote{own: summarize(gid, access)}
}

// Decided records that this node is about to commit or roll back transaction gid. A rolled-back transaction stops causing conflicts at once; after a
// commit, the caller must call Finished. An unknown gid is ignored.
func (h *History) Decided(gid mtm.GID, commit bool) {
	if l := h.locals[gid]; l != nil {
		if l.decided = l.decided || commit; !l.decided {
			delete(h.locals, gid)
		}
	}
	if r := h.remotes[gid]; r != nil {
		if r.decided = r.decided || commit; !r.decided {
			delete(h.remotes, gid)
		}
	}
}

// Finished records that transaction gid has committed in this node's PostgreSQL, so that transactions with later snapshots no longer conflict with
// it. It does nothing unless the caller has earlier called Decided(gid, true).
func (h *History) Finished(gid mtm.GID) {
	if l := h.locals[gid]; l != nil && l.decided {
		delete(h.locals, gid)
		h.now++
		h.committed.merge(l.overtaken, h.now)
	}
	if r := h.remotes[gid]; r != nil && r.decided {
		delete(h.remotes, gid)
		h.commit(r.own)
	}
}

// Recovered records that this node has applied commits by recovery. They were not checked for conflicts, so they count as reading and writing every
// table.
func (h *History) Recovered() { h.commit(summarize(mtm.GID{}, everything)) }

func (h *History) commit(s summary) {
	h.now++
	h.committed.merge(s, h.now)
	for _, l := range h.locals {
		l.overtaken.merge(s, never)
	}
}

// Renamed records that DDL may have renamed tables. Serialization conflicts are found by comparing table names, so the remote transactions that were
// recorded under the old names now count as using every table.
func (h *History) Renamed() {
	h.committed.forgetNames()
	for _, l := range h.locals {
		l.overtaken.forgetNames()
	}
	for _, r := range h.remotes {
		r.own.forgetNames()
	}
}
