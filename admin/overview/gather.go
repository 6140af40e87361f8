package overview

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"mtm/internal/mtm"
)

// discoveredWait bounds the wait for a target that the caller did not name: it may have no route there.
const discoveredWait = 5 * time.Second

// Target is a node or referee to ask.
type Target struct {
	ID         int // 0: not known, or the referee
	Address    string
	Referee    bool
	Discovered bool // another node named it, not the caller
}

// Answer is the status that a target reported, or why it did not.
type Answer struct {
	Target
	Status json.RawMessage
	Err    error

	Certificates []Certificate // that the caller has used for it, and of which no node tells
}

// AskFunc returns a target's status. It must return when its context ends, and be safe for concurrent use.
type AskFunc func(context.Context, Target) (json.RawMessage, error)

// Gather asks the targets, and the other nodes and the referee that they name, all at once. The answers of targets come first, in
// their order. It returns when all have answered, or ctx has ended.
func Gather(ctx context.Context, targets []Target, ask AskFunc) []Answer {
	type numbered struct {
		at int
		Answer
	}
	var all []Answer
	done := make(chan numbered)
	start := func(t Target) {
		at := len(all)
		all = append(all, Answer{Target: t})
		go func() { // the loop below waits for it
			ctx := ctx
			if t.Discovered {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, discoveredWait)
				defer cancel()
			}
			status, err := ask(ctx, t)
			done <- numbered{at, Answer{Target: t, Status: status, Err: err}}
		}()
	}
	for _, t := range targets {
		start(t)
	}
	for answered := 0; answered < len(all); answered++ {
		a := <-done
		all[a.at] = a.Answer
		for _, t := range a.names() {
			if !slices.ContainsFunc(all, func(known Answer) bool { return known.is(t) }) {
				start(t)
			}
		}
	}
	return all
}

func (t Target) is(other Target) bool {
	return t.Address == other.Address || t.ID != 0 && t.ID == other.ID || t.Referee && other.Referee
}

// names lists the targets that an answer tells of.
func (a Answer) names() (targets []Target) {
	r, err := a.report()
	if err != nil {
		return nil
	}
	for _, p := range r.Peers {
		if mtm.NodeID(p.ID).Valid() {
			targets = append(targets, Target{ID: p.ID, Address: p.Address, Discovered: true})
		}
	}
	if r.Referee != nil {
		targets = append(targets, Target{Address: r.Referee.Address, Referee: true, Discovered: true})
	}
	return targets
}

func (a Answer) report() (*report, error) {
	if a.Err != nil {
		return nil, a.Err
	}
	var r report
	if err := json.Unmarshal(a.Status, &r); err != nil {
		return nil, err
	}
	if r.standsBy() && r.Problems == nil {
		r.Problems = []Warning{KindNotServing.New(r.Detail, "")}
	}
	return &r, nil
}
