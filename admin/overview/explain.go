package overview

import (
	"fmt"
	"slices"

	"mtm/internal/mtm"
)

// A node that delays commits may know why. This file makes the warnings about the delay point to that cause, instead of guessing one.

// Explains reports whether w is a node's own finding of why it delays commits, and why its tasks fail.
func Explains(w Warning) bool { return w.Code.explains() }

func (c Code) explains() bool { return c == CodeNoLogin || c == CodeStandby }

// causeOn is the warning by which a node explains its delays, if it has one.
func (c *cluster) causeOn(id int) (Warning, bool) {
	for _, r := range c.reports() {
		if at := slices.IndexFunc(r.Problems, Explains); r.ID == id && at >= 0 {
			return r.Problems[at], true
		}
	}
	return Warning{}, false
}

func seeCause(id int, cause Warning) string {
	return fmt.Sprintf("The warning %s of node %d has the cause and the remedy.", cause.Code, id)
}

// explainHang adds the cause to a warning about commits that hang, if a node that they wait for knows it.
func (c *cluster) explainHang(w Warning, h *Hang) Warning {
	if w.Code != CodeCommitsHang || h == nil {
		return w
	}
	for _, id := range h.WaitsFor {
		if cause, known := c.causeOn(id); known {
			cause.Node = id
			w.Message, w.Hint = w.Message+"; "+cause.String(), seeCause(id, cause)
			break
		}
	}
	return w
}

// checkFor says where the cause of a symptom lies.
var checkFor = map[string]string{
	mtm.SlowPostgres.String(): "Check the disk of its WAL, its load, and any synchronous standby.",
	mtm.SlowCommit.String():   "Check the disk of its WAL, its load, and any synchronous standby.",
	mtm.SlowJournal.String():  "Check the disk of its data_dir.",
	mtm.SlowProcess.String():  "Check its machine for swapping and CPU limits.",
	mtm.SlowRefusing.String(): "The log of its mtmd has the error.",
	mtm.SlowFailing.String():  "The log of its mtmd has the error.",
	mtm.SlowOutvoted.String(): "The log of its mtmd has the error.",
	mtm.SlowFrozen.String():   "The log of its mtmd names the process.",
	mtm.SlowLinks.String():    "Check its network for packet loss.",
	mtm.SlowLogins.String():   "Its events have the cause.",
}

// whatToCheck is the hint for a node that is or was slow. s is nil if the symptom is not known.
func (c *cluster) whatToCheck(id int, s *Slowness) string {
	if cause, known := c.causeOn(id); known {
		return seeCause(id, cause)
	}
	if s != nil && checkFor[s.Symptom] != "" {
		return checkFor[s.Symptom]
	}
	return "Check its disks, load and network."
}
