package feeds

import (
	"fmt"
	"slices"

	"mtm/internal/mtm"
)

// place is one copy of the data. A node that is reinitialized, or dropped and added again, has another.
type place struct {
	Node mtm.NodeID `json:"node"`
	Copy string     `json:"copy"`
}

// feed is what the cluster has recorded for the name of a slot.
type feed struct {
	At      []place     `json:"at,omitempty"`      // several only if they streamed before the cluster kept this record
	Moved   bool        `json:"moved,omitempty"`   // and has not streamed since
	Refused mtm.NodeSet `json:"refused,omitempty"` // there a refused consumer has reached the slot, and may have advanced it
}

func (f feed) isAt(p place) bool      { return slices.Contains(f.At, p) }
func (f feed) elsewhere(p place) bool { return len(f.At) > 0 && !f.isAt(p) }

// verdict is about a consumer, and is kept until the cluster has recorded it.
type verdict uint8

const (
	undecided verdict = iota
	accepted
	inherited // it was streaming when this node was upgraded
	rejected
)

// history is what this node has seen of one of its slots.
type history struct {
	verdict verdict
	// A consumer that is new to the slot starts at 0, or between these. low is 0 if the slot is older than this process.
	low, high mtm.LSN
}

// arrival is a consumer that asks this node for a slot.
type arrival struct {
	history
	slot       string
	here       place
	start, end mtm.LSN // its position, and the end of this node's WAL
	// The slot may have streamed from another node although there is no record: that was removed, or an absent node had no time to make it.
	doubtful bool
}

const manual = `See "Move a feed" in docs/change-feeds.md.`

// refusal is nil if the consumer may stream.
func (f feed) refusal(a arrival) *mtm.Error {
	move := fmt.Sprintf("mtmctl feeds move %s --to %d", a.slot, a.here.Node)
	refuse := func(what, hint string) *mtm.Error {
		return &mtm.Error{
			Code: "55000", Msg: fmt.Sprintf("replication slot %q %s", a.slot, what), Hint: hint + ". " + manual,
			Detail: "A position is valid only where it was read. Anywhere else rows would be skipped.",
		}
	}
	switch {
	case a.verdict == inherited:
		return nil
	case f.elsewhere(a.here) && f.At[0].Node == a.here.Node:
		return refuse(fmt.Sprintf("streamed from an earlier copy of node %d", a.here.Node), "Copy the data again, after "+move)
	case f.elsewhere(a.here):
		return refuse(fmt.Sprintf("streams from node %d, not from node %d", f.At[0].Node, a.here.Node),
			fmt.Sprintf("Connect to node %d (with one writer, add options='-c mtm.route=local'), or move the feed with %s", f.At[0].Node, move))
	case f.Refused.Has(a.here.Node), a.verdict == rejected:
		return refuse(fmt.Sprintf("on node %d may have been advanced by a refused consumer", a.here.Node), "Stop that, drop the slot there, and run "+move)
	case a.start == 0, a.verdict == accepted, f.isAt(a.here) && !f.Moved:
		return nil
	case a.start > a.end, (f.Moved || a.doubtful) && (a.start < a.low || a.start > a.high):
		return refuse(fmt.Sprintf("cannot start at %s on node %d: that position may be another node's", a.start, a.here.Node),
			"Reset the consumer's position. If it is this node's, run "+move+" --keep-position")
	}
	return nil
}

// settled is the record with what the node here knows; h is nil if it has no such slot.
func (f feed) settled(here place, h *history) feed {
	switch {
	case h == nil && f.isAt(here) && !f.Moved:
		f.At = slices.DeleteFunc(slices.Clone(f.At), func(p place) bool { return p == here })
	case h == nil:
		f.Refused = f.Refused.Without(here.Node)
	case h.verdict == rejected:
		f.Refused = f.Refused.With(here.Node)
	case h.verdict == undecided:
	case f.isAt(here):
		f.Moved = false
	case len(f.At) == 0, h.verdict == inherited:
		f.At = append(slices.Clone(f.At), here)
	}
	return f
}
