package coordinator

import "mtm/internal/mtm"

// local is what this node's PostgreSQL holds of a transaction.
type local int

const (
	localNone       local = iota // nothing, and nothing is under way
	localSession                 // our own session is about to prepare it
	localWaiting                 // applied when what it depends on is finished
	localApplying                // an Apply is under way
	localRetrying                // an early Apply failed: it is rolled back for certain, then applied again in its turn
	localPrepared                // prepared, durably
	localFailed                  // could not be applied: voted no
	localLost                    // journaled before a restart and not prepared now: never applied again
	localFinishing               // a Finish is under way
	localFinished                // the outcome is in PostgreSQL
	localMissed                  // committed without this node: recovery brings it
	localRecovering              // an ApplyRecovered is under way
)

type outcome int

const (
	undecided outcome = iota
	committed
	aborted
)

func outcomeOf(commit bool) outcome {
	if commit {
		return committed
	}
	return aborted
}

// txn is one transaction that is not finished everywhere.
type txn struct {
	gid       mtm.GID
	age       uint64
	deps      mtm.Deps
	payload   mtm.Payload
	lsn       mtm.LSN
	acceptors mtm.NodeSet // who decides it, by majority
	journaled bool        // RecPrepare was handed out; durable when the next Ready is
	local     local
	outcome   outcome
	failure   *mtm.Error // why it aborts, for the client or the origin

	promised  mtm.Ballot // acceptor: nothing below is accepted
	accepted  mtm.Ballot // acceptor: zero when nothing was
	acceptVal bool       // acceptor: accepted commit

	waitsFor  map[mtm.GID]bool // what it may have seen and is not finished here
	tried     bool             // an Apply was started
	early     bool             // its Apply was started before that was finished, so it may fail for the lack of it
	recovered bool             // it came from a donor
	learned   bool             // the cluster has committed it, and it is not prepared here yet, or waits for its Deps
	veils     bool             // this node came back with it undecided, and reads wait for it
	open      bool             // own: a session holds it open, or held it, instead of a PREPARE (open.go)
	chosen    bool             // open, and a majority accepted commit
	told      bool             // streamed, of another node: somebody says that it is committed
	offered   bool             // of another node: its Offer has come
	voted     bool             // RecVote was handed out
	coord     *coord           // on the origin
	attempt   *attempt         // while this node resolves it
	orphan    bool             // its origin is lost, or forgot it: the resolver may decide
	retryAt   uint64           // when to say again what was not answered, or to start an attempt
	backoff   uint64
	stepAt    uint64 // when it was begun, sent, accepted or decided, whichever came last
	recallEnd uint64 // until when a reader waits for its origin; 0: none has
	seenN     uint64 // highest ballot number seen
	attempts  uint64 // made by this node since it became an orphan here, or since a link returned
}

// coord is what the origin keeps of its own transaction.
type coord struct {
	members   mtm.NodeSet
	sent      mtm.NodeSet // were sent the payload, so may hold it
	votes     mtm.NodeSet // voted yes
	accepts   mtm.NodeSet // accepted ballot 0
	done      mtm.NodeSet // have finished it
	lostTo    mtm.GID     // who wounded it
	ddlAge    uint64      // see Permitted
	prepared  bool        // PREPARE TRANSACTION was answered
	unknown   bool        // … by a connection that broke: it may be prepared, or be so in a moment
	replied   bool
	asked     bool // of one that a session holds open: Confirm was asked for
	confirmed bool // … and answered
	permitted bool // by the gate of this life, which counts it
	withdrawn bool // it was offered, and this node will never accept its commit

	unable     mtm.NodeSet // could not apply it
	refusal    *mtm.Error  // why the first of them could not
	usersRows  bool        // see mtm.PayloadUsersRows
	majorityAt uint64      // when a majority had prepared it; 0: none has

	queued    bool // it was captured, and went into the queue
	joinable  bool // … and may be part of a group
	offerable bool // … and may have PayloadOneTrip
	attempts  attempts
	pledges   pledges
	group     *txn   // of a part
	sentAt    uint64 // of a group
	isGroup   bool
	parts     []*txn // of a group: those that share its fate
}

// attempt is one ballot of a resolver.
type attempt struct {
	ballot   mtm.Ballot
	promises mtm.NodeSet
	best     mtm.Ballot  // highest accepted ballot that a promise told of
	commit   bool        // its value
	voted    mtm.NodeSet // promised, and had voted with an acceptance
	accepts  mtm.NodeSet
	phase2   bool
}

// older is the total order that settles conflicts, the same on every node.
func older(a, b *txn) bool {
	if x, y := a.unit().gid.Gen, b.unit().gid.Gen; x != y {
		return x < y
	}
	if a.age != b.age {
		return a.age < b.age
	}
	return a.gid.Less(b.gid)
}

// unit is what the other nodes know t as: its group, unless that is aborted, or else t.
func (t *txn) unit() *txn {
	if c := t.coord; c != nil && c.group != nil && c.group.outcome != aborted {
		return c.group
	}
	return t
}

// isLarge reports whether t may take long on a healthy node.
func (t *txn) isLarge() bool {
	return t.payload.Has(mtm.PayloadDDL) || t.payload.Spill != "" || t.payload.Size > groupBytes
}

// hasOnlyRows reports whether an own transaction changes no definition.
func (t *txn) hasOnlyRows() bool { return !t.payload.Has(mtm.PayloadDDL) || t.coord.usersRows }

// wasCaptured reports whether the slot has delivered the transaction, or need not.
func (t *txn) wasCaptured() bool { return t.journaled || t.coord != nil && t.coord.queued }

// holdsOrWill reports whether the transaction may still change what others see in this PostgreSQL.
func (t *txn) holdsOrWill() bool {
	switch t.local {
	case localWaiting, localApplying, localRetrying, localPrepared, localFinishing, localSession:
		return true
	}
	return false
}
