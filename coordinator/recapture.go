package coordinator

import "mtm"

// This file is about the slot of a node that catches up: it is replaced, so that PostgreSQL need not decode what the node was given.

// captureState is whether the slot still has to deliver what this node did before it was online last, or caught up with.
type captureState int

const (
	captureOld   captureState = iota // it may have to
	captureAsked                     // Recapture is under way
	captureNew
)

// captureFresh is how long, in milliseconds, a node may go on catching up before it looks again at what its slot has yet to deliver.
const captureFresh = 1000

// recapture reports whether capture delivers at once what would be prepared now, and asks for it.
func (n *Node) recapture() bool {
	if n.capture == captureOld && !n.noSlot {
		n.capture = captureAsked
		n.do(Recapture{})
	}
	return n.capture == captureNew
}

// recaptured: capture goes on behind what is prepared here.
func (n *Node) recaptured(ev Recaptured) {
	for _, gid := range ev.Prepared {
		switch t := n.txnOrPart(gid); {
		case gid.Origin != n.cfg.ID:
		case t == nil:
			if !n.outcomes[gid] { // prepared before a crash and never journaled, or rolled back too early
				n.do(Finish{GID: gid})
			}
		case t.wasCaptured():
		case t.coord != nil && t.outcome == undecided:
			n.abort(t, mtm.Conflict("Logical decoding on this node was restarted before the transaction was decoded."))
		case t.outcome != committed && (t.local == localFinished || t.local == localFinishing || t.local == localNone):
			n.do(Finish{GID: gid})
		}
	}
	if n.capture == captureAsked {
		n.capture, n.capturedAt, n.takenThen = captureNew, n.now, n.taken
		if n.farBehind() && !ev.Failed {
			n.capture = captureOld // it rests, and is replaced in its turn
		}
	}
	if n.noSlot {
		n.noSlot = false
		n.checkGate()
	}
}

var errSlotLost = mtm.Conflict("The replication slot of this node was lost before the transaction was decoded.")

// slotLost stops writes until there is a new slot. What was not captured is aborted: no other node knows of it, and PostgreSQL makes
// no slot before it has ended. What was captured goes on, and so do the transactions of other nodes.
func (n *Node) slotLost() {
	if n.noSlot {
		return
	}
	n.noSlot = true
	n.checkGate()
	for _, t := range sorted(n.txns) {
		if !t.wasCaptured() {
			n.abort(t, errSlotLost)
		}
	}
	if n.capture == captureAsked {
		// That request will make the slot. The node no longer waits for it to be online: the slot may wait for a user's prepared
		// transaction, whose end needs this node's vote.
		n.capture = captureOld
	} else {
		n.do(Recapture{})
	}
}
