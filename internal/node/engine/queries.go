package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/sql/notify"
)

// outcomeQuestion is an event for the loop, which asks the brain between two steps.
type outcomeQuestion struct {
	coordinator.Event
	gid    mtm.GID
	answer chan outcomeAnswer // has room for one
}

// outcomeAnswer is carried out like an action: after all that the brain had to persist when it said so, so that no crash unsays it.
type outcomeAnswer struct {
	coordinator.Action
	to        chan outcomeAnswer
	outcome   string // coordinator.Node.Outcome
	inJournal bool
}

func (q outcomeQuestion) ask(n *coordinator.Node) outcomeAnswer {
	return outcomeAnswer{to: q.answer, outcome: n.Outcome(q.gid), inJournal: n.InJournal(q.gid)}
}

func (a outcomeAnswer) tell() { a.to <- a }

// OutcomeHere is what this node alone knows: as mtm.outcome(), "" for NULL.
func (e *Engine) OutcomeHere(ctx context.Context, gid mtm.GID) (string, error) {
	if e.Status() == nil {
		return "", fmt.Errorf("node %d is not part of a running cluster", e.cfg.NodeID)
	}
	q := outcomeQuestion{gid: gid, answer: make(chan outcomeAnswer, 1)}
	e.mail.post(q)
	var a outcomeAnswer
	select {
	case a = <-q.answer:
	case <-ctx.Done():
		return "", fmt.Errorf("node %d does not answer: %w", e.cfg.NodeID, ctx.Err())
	}
	if a.outcome != "" || !a.inJournal {
		return a.outcome, nil
	}
	fate, err := e.cfg.Journal.Fate(gid)
	switch {
	case err != nil:
		return "", err
	case fate == journal.Committed:
		return coordinator.OutcomeCommitted, nil
	case fate == journal.NoCommit:
		return coordinator.OutcomeAborted, nil
	}
	return "", nil
}

// HaveNow is what is committed here, all that PostgreSQL has shown to anybody included.
func (e *Engine) HaveNow(ctx context.Context) (at notify.Position, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, haveWait, errors.New("timed out waiting for a commit in progress"))
	defer cancel()
	if l := e.current.Load(); l != nil {
		if err := l.finishes.pass(ctx); err != nil {
			return at, context.Cause(ctx)
		}
	}
	a, err := e.askHave(ctx)
	return notify.Position{Gen: a.status.Generation.Num, Have: a.have}, err
}

// caughtAsk is a question to the brain that is answered when this node has what another had.
type caughtAsk struct {
	coordinator.Tick // an event; its time means nothing
	at               notify.Position
	caught           chan struct{} // closed then
	gone             <-chan struct{}
}

// Caught blocks until this node is online, and has finished all that another had.
func (e *Engine) Caught(ctx context.Context, at notify.Position) error {
	ask := caughtAsk{at: at, caught: make(chan struct{}), gone: ctx.Done()}
	e.mail.post(ask)
	select {
	case <-ask.caught:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// haveWait bounds how long HaveNow waits for commits that are in progress.
const haveWait = 5 * time.Second

// WhileIdle runs do while no transaction is being finished, so that PostgreSQL has exactly the transactions of have. Commits wait
// meanwhile, for holdWait at most. The node must be a member.
func (e *Engine) WhileIdle(ctx context.Context, do func(ctx context.Context, s coordinator.Status, have []mtm.OriginHave) error) error {
	return e.current.Load().finishes.hold(ctx, func(ctx context.Context) error {
		now, err := e.askHave(ctx)
		if err != nil {
			return err
		}
		return do(ctx, now.status, now.have)
	})
}
