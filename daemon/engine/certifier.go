package engine

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"mtm/coordinator"
	"mtm/coordinator/certify"
	"mtm/coordinator/reports"
	"mtm/internal/mtm"
)

// certifier detects read-write conflicts between SERIALIZABLE transactions of different nodes. It shares one certify.History among the sessions, the
// apply workers and the event loop, and implements api.Certifier.
type certifier struct {
	post func(coordinator.Event)
	// now caches the logical timestamp of the commits that are visible here (history.Mark). Sessions read it without the lock before each
	// transaction, to know later which commits were concurrent.
	now atomic.Uint64

	mu      sync.Mutex
	history certify.History
	reports reports.Checker
	// ages holds the age of each SERIALIZABLE transaction of another node that is being applied here. In a conflict, the older transaction wins.
	ages map[mtm.GID]uint64
	// ddl holds the transactions in flight that are flagged as DDL, and so may rename tables or replicate a user's PREPARE TRANSACTION. When one
	// commits, the conflict checks for SERIALIZABLE, which compare table names, assume that earlier remote transactions used every table.
	ddl map[mtm.GID]bool
}

func newCertifier(post func(coordinator.Event)) *certifier {
	return &certifier{post: post, ages: map[mtm.GID]uint64{}, ddl: map[mtm.GID]bool{}}
}

// sessionCertifier checks the SERIALIZABLE transactions of one database's sessions for conflicts with those of other nodes (api.Certifier). It
// gets each transaction's age, which decides who wins, from the commit gate.
type sessionCertifier struct {
	gate     *gate
	database mtm.DatabaseID
}

func (s sessionCertifier) Mark() uint64 { return s.gate.serial.now.Load() }

func (s sessionCertifier) Certify(gid mtm.GID, since uint64, access mtm.Access, pending []mtm.GID) {
	access, claim := reports.Split(access)
	if claim.Outdated(gid) {
		s.Abort(gid, errReported())
		return
	}
	t := certify.Transaction{GID: gid, Access: access.In(s.database), Pending: pending}
	s.gate.mu.Lock()
	if c := s.gate.waiting[gid]; c != nil {
		t.Age = c.age
	}
	s.gate.mu.Unlock()
	s.gate.serial.register(t, certify.Mark(since))
}

func (s sessionCertifier) Abort(gid mtm.GID, cause *mtm.Error) {
	s.gate.post(coordinator.Cancelled{GID: gid, Err: cause})
}

func (c *certifier) register(t certify.Transaction, since certify.Mark) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if conflict, found := c.history.Register(t, since); found {
		c.post(coordinator.Cancelled{GID: t.GID, Err: serializationFailure(conflict)})
		return
	}
	c.reports.Register(t.GID, t.Access)
}

// arrive implements logrep.Config.Certify: it checks another node's SERIALIZABLE transaction for conflicts with local ones, and either refuses it
// or aborts them. The aborts are queued before the result of the apply. So this node has acted on them before it votes to commit the remote
// transaction, and both sides of a conflict cannot commit.
func (c *certifier) arrive(gid mtm.GID, access mtm.Access) *mtm.Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	access, claim := reports.Split(access)
	if !c.reports.Admit(gid, access, claim) {
		return errReported()
	}
	victims, refusal := c.history.Arrive(certify.Transaction{GID: gid, Age: c.ages[gid], Access: access})
	if refusal != nil {
		return serializationFailure(*refusal)
	}
	for _, v := range victims {
		c.post(coordinator.Cancelled{GID: v.GID, Err: serializationFailure(v.Conflict)})
	}
	return nil
}

// inherit records the transactions that an earlier mtmd process left prepared. They conflict with all serializable transactions until they end.
func (c *certifier) inherit(prepared []mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, gid := range prepared {
		c.history.Inherit(gid)
		c.reports.Inherit(gid)
	}
}

// ddlWindow bounds how long a transaction is remembered as DDL, whose commit invalidates the table names in the conflict checks for SERIALIZABLE. It
// is forgotten once the same node has numbered this many further transactions. Its commit or rollback normally does that, but one that is decoded only
// after its rollback would stay forever.
const ddlWindow = 1 << 20

// captured remembers transaction gid if it is flagged as DDL. It may rename tables, so at its commit the conflict checks for SERIALIZABLE discard the
// table names that they have recorded. A user's replicated PREPARE TRANSACTION carries the same flag.
func (c *certifier) captured(gid mtm.GID, p mtm.Payload) {
	if p.Has(mtm.PayloadDDL) {
		c.mu.Lock()
		defer c.mu.Unlock()
		maps.DeleteFunc(c.ddl, func(old mtm.GID, _ bool) bool { return old.Origin == gid.Origin && old.Seq+ddlWindow < gid.Seq })
		c.ddl[gid] = true
	}
}

// observe keeps the conflict checks for SERIALIZABLE up to date: it records the age of a transaction that is about to be applied, and the outcome of
// one that is about to end. Call it before the action is carried out, since the checks need those facts by then.
func (c *certifier) observe(action coordinator.Action) {
	switch x := action.(type) {
	case coordinator.Apply:
		c.captured(x.GID, x.Payload)
		if x.Payload.Has(mtm.PayloadSerializable) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.ages[x.GID] = x.Age
			c.reports.Arrive(x.GID)
		}
	// A batch of this node's transactions commits. None is SERIALIZABLE, but one that an earlier mtmd process left prepared has unknown tables, and so
	// aborts all SERIALIZABLE transactions until the conflict checks learn of its end. So report each commit to them.
	case coordinator.FinishGroup:
		for _, gid := range x.Parts {
			c.observe(coordinator.Finish{GID: gid, Commit: true})
		}
	case coordinator.Finish:
		c.mu.Lock()
		defer c.mu.Unlock()
		if x.Commit && c.ddl[x.GID] {
			c.history.Renamed()
			c.reports.Renamed()
			c.history.MayAnnounce(x.GID)
		}
		delete(c.ddl, x.GID)
		delete(c.ages, x.GID)
		c.history.Decided(x.GID, x.Commit)
		c.reports.Decided(x.GID, x.Commit)
	}
}

// finished records that transaction gid has ended in PostgreSQL. Call it before posting coordinator.Finished: a client that is told of the commit
// may begin its next transaction on this node at once.
func (c *certifier) finished(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history.Finished(gid)
	c.reports.Finished(gid, uint64(c.history.Mark()))
	c.now.Store(uint64(c.history.Mark()))
}

func (c *certifier) recovered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history.Recovered()
	c.now.Store(uint64(c.history.Mark()))
}

// serializationFailure returns the client's error for conflict c, with the same message as PostgreSQL's own serialization failure.
func serializationFailure(c certify.Conflict) *mtm.Error {
	e := mtm.Conflict("This node recovered transactions of other nodes while the transaction was open.")
	e.Msg = "could not serialize access due to read/write dependencies among transactions"
	loss := mtm.Loss{Reason: mtm.LostAsSerializable, Winner: c.With.Origin}
	switch {
	case c.With.IsZero():
		return e
	case c.Pending:
		e.Detail = fmt.Sprintf("A transaction of node %d was prepared, and not finished, when this one began. Its gid in mtm.prepared is %s.",
			c.With.Origin, c.With.UserName())
	case c.Table == mtm.TableName{}:
		e.Detail = fmt.Sprintf("Transaction %v of node %d ran concurrently, and may have used the same tables.", c.With, c.With.Origin)
	default:
		loss.Table = c.Table.Schema[strings.LastIndexByte(c.Table.Schema, 0)+1:] + "." + c.Table.Name
		e.Detail = fmt.Sprintf("Transaction %v of node %d ran concurrently. One of the two wrote table %s, and the other read it.", c.With, c.With.Origin, loss.Table)
	}
	e.Public = loss.String()
	return e
}
