package certify

import (
	"math"

	"mtm"
)

// Mark is a logical timestamp in a History. A snapshot taken after a call of History.Mark sees all transactions that the History counted as
// visible at that call.
type Mark uint64

// never is a Mark later than all others. It is the visibility time of a transaction in flight, which no snapshot sees.
const never Mark = math.MaxUint64

// Transaction is a SERIALIZABLE transaction that is about to commit.
type Transaction struct {
	GID    mtm.GID
	Age    uint64
	Access mtm.Access

	// Pending lists, for Register, the users' prepared transactions that are unfinished in this transaction's snapshot, each by the GID of the
	// commit that announced it.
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
	With    mtm.GID       // With is the transaction that wins the conflict, or zero if this node got the winner by recovery.
	Table   mtm.TableName // Table is the table that one transaction reads and the other writes, or zero if that is not known.
	Pending bool          // Pending is true if With is an unfinished user's prepared transaction, listed in Transaction.Pending.
}

// Victim is a local transaction that must abort.
type Victim struct {
	GID mtm.GID
	Conflict
}

// local is a transaction of this node, between Register and its end.
type local struct {
	Transaction
	own       summary
	overtaken summary // overtaken is what the remote transactions read and wrote that committed here while this one was committing.
	decided   bool    // decided is true once the transaction is decided to commit.
}

// remote is a transaction of another node, between Arrive and its end.
type remote struct {
	own     summary
	decided bool // decided is true once the transaction is decided to commit.
}

// History is one node's knowledge of serializable transactions. Its size is bounded by the transactions in flight, maxTables and
// maxAnnouncements.
// The zero value is ready. It is not safe for concurrent use.
type History struct {
	now       Mark
	committed summary // committed is what the committed remote transactions read and wrote.
	locals    map[mtm.GID]*local
	remotes   map[mtm.GID]*remote
	announced announcements
}

// Mark returns the History's current logical timestamp.
func (h *History) Mark() Mark { return h.now }

// Register checks a local transaction, whose snapshot was taken after since, for conflicts with remote ones. Call it before the precommit. If it
// reports a conflict, the transaction must abort. Otherwise the caller must call Decided later.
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

// Arrive checks a remote transaction for conflicts with local ones before this node votes on it, and may be repeated. If refusal is not nil, the
// vote must be no. Otherwise the caller must abort the victims before the vote, unless they are precommitted, and call Decided later.
func (h *History) Arrive(t Transaction) (victims []Victim, refusal *Conflict) {
	for gid, l := range h.locals {
		if l.decided { // l is decided, so the origin of t has prepared l, and has already checked t against it.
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

// Decided records that this node is about to commit or roll back a transaction, which the History need not know. After a commit,
// the caller must call Finished.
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

// Finished records that a transaction has become visible to new snapshots. It does nothing unless Decided has reported a commit.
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

// Recovered records that this node has committed transactions in recovery, without Arrive. They count as reading and writing every table.
func (h *History) Recovered() { h.commit(summarize(mtm.GID{}, everything)) }

func (h *History) commit(s summary) {
	h.now++
	h.committed.merge(s, h.now)
	for _, l := range h.locals {
		l.overtaken.merge(s, never)
	}
}

// Renamed records that DDL may have renamed tables. From then on, the remote transactions recorded so far count as using every table.
func (h *History) Renamed() {
	h.committed.forgetNames()
	for _, l := range h.locals {
		l.overtaken.forgetNames()
	}
	for _, r := range h.remotes {
		r.own.forgetNames()
	}
}
