package coordinator

import "mtm/internal/mtm"

// This file is the state machine that renews capture. A renewal (Recapture) has one of two reasons:
//
//   - A backlog: a node that catches up replaces its slot, so that PostgreSQL need not decode what the node was given.
//   - A loss (SlotLost): in some database, capture may leave out transactions or parts of them.
//
// One renewal is under way at a time, and it covers only the losses that were reported before it was asked for. From a loss to the end of a
// renewal that covers it, nothing that capture delivers commits. docs/contributing/design.md, "Renewing capture", has the argument.

// captureState is the state of that machine.
type captureState int

const (
	captureOld   captureState = iota // the slot may have a backlog
	captureAsked                     // a renewal is under way because of that
	captureNew                       // the slot has no backlog

	captureLost      // a renewal is under way that covers every loss
	captureLostAgain // a renewal is under way, and a loss was reported after it was asked for
	captureFailed    // a loss is not covered, and the next renewal is due at Node.renewAt
)

// In milliseconds.
const (
	captureFresh = 1000 // how long a node may go on catching up before it looks again at its slot's backlog
	renewPause   = 1000 // between a renewal that has failed to cover a loss and the next
)

var errSlotLost = mtm.Conflict("The replication slot of this node was lost before the transaction was decoded.")

// noSlot reports whether a loss is not covered yet. The node then permits only orders, which bypass capture.
func (n *Node) noSlot() bool { return n.capture >= captureLost }

func (n *Node) renew(state captureState) {
	n.capture = state
	n.do(Recapture{})
}

// recapture reports whether the slot has no backlog, and asks for a renewal if it may have one.
func (n *Node) recapture() bool {
	if n.capture == captureOld {
		n.renew(captureAsked)
	}
	return n.capture == captureNew
}

// ageCapture notes that the slot may have a backlog again.
func (n *Node) ageCapture() {
	if n.capture == captureNew {
		n.capture = captureOld
	}
}

// slotLost handles the report of a loss. A node that was catching up no longer waits for its renewal before it is online: the new slot may
// wait for a user's prepared transaction, whose order needs this node's vote.
func (n *Node) slotLost() {
	switch n.capture {
	case captureOld, captureNew:
		n.capture = captureLost
		n.stopWrites()
		n.renew(captureLost)
	case captureAsked:
		n.capture = captureLostAgain
		n.stopWrites()
	case captureLost:
		if !n.cfg.Plant.ForgetsLoss {
			n.capture = captureLostAgain
		}
	case captureLostAgain, captureFailed: // the next renewal covers it
	}
}

// stopWrites aborts what was not captured: no other node knows of it, and PostgreSQL makes no slot before it has ended. What was captured goes
// on, and so do the transactions of other nodes.
func (n *Node) stopWrites() {
	n.checkGate()
	for _, t := range sorted(n.txns) {
		if !t.wasCaptured() {
			n.abort(t, errSlotLost)
		}
	}
}

// recaptured handles the end of a renewal.
func (n *Node) recaptured(ev Recaptured) {
	n.endUncaptured(ev.Prepared)
	switch {
	case n.capture == captureAsked:
		n.capture, n.capturedAt, n.takenThen = captureNew, n.now, n.taken
		if n.farBehind() && !ev.Failed {
			n.ageCapture() // it rests, and is replaced in its turn
		}
	case !n.noSlot():
	case ev.Failed:
		n.capture, n.renewAt = captureFailed, n.now+renewPause
	case n.capture == captureLostAgain:
		n.renew(captureLost)
	case n.capture == captureLost:
		n.capture = captureOld
		n.checkGate()
	}
}

func (n *Node) tickCapture() {
	if n.capture == captureFailed && n.now >= n.renewAt {
		n.renew(captureLost)
	}
}

// endUncaptured rolls back those of this node's prepared transactions that the slot will never deliver.
func (n *Node) endUncaptured(prepared []mtm.GID) {
	for _, gid := range prepared {
		switch t := n.txnOrPart(gid); {
		case gid.Origin != n.cfg.ID:
		case t == nil:
			if !n.outcomes[gid] { // prepared before a crash and never journaled, or rolled back too early
				n.do(Finish{GID: gid})
			}
		case t.wasCaptured():
		case t.coord != nil && t.outcome == undecided:
			if !n.noSlot() { // else it is an order
				n.abort(t, mtm.Conflict("Logical decoding on this node was restarted before the transaction was decoded."))
			}
		case t.outcome != committed && (t.local == localFinished || t.local == localFinishing || t.local == localNone):
			n.do(Finish{GID: gid})
		}
	}
}
