package overview

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// ScrubState says whether the cluster is comparing its nodes.
type ScrubState string

// The states.
const (
	ScrubIdle    ScrubState = "idle"    // until the next pass is due
	ScrubRunning ScrubState = "running" // a pass advances while all nodes are online
	ScrubPaused  ScrubState = "paused"
)

// Scrub is the comparison of the nodes that the cluster makes by itself.
type Scrub struct {
	State        ScrubState `json:"state"`
	Done         float64    `json:"done"`               // an estimate of the pass that has begun, from 0 to 1
	LastPass     time.Time  `json:"last_pass,omitzero"` // when the last full pass ended
	Since        time.Time  `json:"since,omitzero"`     // when the cluster began to schedule passes
	Percent      int        `json:"percent"`            // of the time that a pass may work
	EverySeconds int64      `json:"every_seconds"`      // from the start of a pass to that of the next
	Skipped      []string   `json:"skipped,omitempty"`  // by the last full pass, or since
}

// Age is the time since the last full pass, or for which there has been none.
func (s Scrub) Age(now time.Time) time.Duration {
	return max(now.Sub(cmp.Or(s.LastPass, s.Since, now)), 0)
}

// Text describes the scrub in one line.
func (s Scrub) Text(now time.Time) string {
	text := string(s.State)
	if s.State == ScrubRunning || s.Done > 0 {
		text += fmt.Sprintf(", %d %% done", int(100*s.Done))
	}
	if s.LastPass.IsZero() {
		return text + "; no full pass yet"
	}
	return text + "; the last full pass ended " + Span(s.Age(now)) + " ago"
}

func (s *Scrub) warnings() []Warning {
	if s == nil || len(s.Skipped) == 0 {
		return nil
	}
	return []Warning{scrubSkipped.New("the scrub could not vouch for "+strings.Join(s.Skipped, ", "),
		"Run mtmctl repair, which checks that and mends it, or names the cause. mtmctl scrub start tries again.")}
}
