package certify

import (
	"math"

	"mtm"
)

// Mark is a moment in a History. A snapshot that is taken after History.Mark has all that the History counted as visible by then.
type Mark uint64

// never is when a transaction in flight becomes visible.
const never Mark = math.MaxUint64

// Transaction is a SERIALIZABLE transaction that is about to commit.
type Transaction struct {
	GID    mtm.GID
	Age    uint64
	Access mtm.Access

	Pending []mtm.GID // for Register: the announcements of users' prepared transactions that are unfinished in its snapshot
}

// olderThan is the order by which the coordinator settles conflicts.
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
	With    mtm.GID       // the winner; zero for transactions that this node recovered
	Table   mtm.TableName // that one reads and the other writes; zero if it is not known
	Pending bool          // With is one of Transaction.Pending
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
	overtaken summary // the remote transactions that have committed here meanwhile
	decided   bool    // to commit
}

// remote is a transaction of another node, between Arrive and its end.
type remote struct {
	own     summary
	decided bool // to commit
}

// History is one node's knowledge of serializable transactions. Its size is bounded by the transactions in flight, maxTables and
// maxAnnouncements.
// The zero value is ready. It is not safe for concurrent use.
type History struct {
	now       Mark
	committed summary // remote transactions
	locals    map[mtm.GID]*local
	remotes   map[mtm.GID]*remote
	announced announcements
}

// Mark is the present moment.
func (h *History) Mark() Mark { return h.now }

// Register checks a local transaction whose snapshot was taken after since. It must precede the precommit. If there is a conflict, the
// transaction must abort; else Decided must follow.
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

// Arrive checks a remote transaction before this node votes on it, and may be repeated. If refusal is not nil, the vote must be no.
// Else the victims must be aborted before the vote, unless they are precommitted, and Decided must follow.
func (h *History) Arrive(t Transaction) (victims []Victim, refusal *Conflict) {
	for gid, l := range h.locals {
		if l.decided { // the origin of t has it, and has checked t against it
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

// Inherit notes a transaction that was prepared before the History began. It conflicts with all others.
func (h *History) Inherit(gid mtm.GID) { h.addRemote(gid, everything) }

func (h *History) addRemote(gid mtm.GID, access mtm.Access) {
	if h.remotes == nil {
		h.remotes = map[mtm.GID]*remote{}
	}
	h.remotes[gid] = &remote{own: summarize(gid, access)}
}

// Decided notes how this node is about to finish a transaction, which need not be known here. After a commit, Finished must follow.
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

// Finished notes that new snapshots have a transaction, if it was decided to commit.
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

// Recovered notes that this node has committed transactions that did not Arrive.
func (h *History) Recovered() { h.commit(summarize(mtm.GID{}, everything)) }

func (h *History) commit(s summary) {
	h.now++
	h.committed.merge(s, h.now)
	for _, l := range h.locals {
		l.overtaken.merge(s, never)
	}
}

// Renamed notes that the tables of the remote transactions so far may have other names from now on.
func (h *History) Renamed() {
	h.committed.forgetNames()
	for _, l := range h.locals {
		l.overtaken.forgetNames()
	}
	for _, r := range h.remotes {
		r.own.forgetNames()
	}
}
