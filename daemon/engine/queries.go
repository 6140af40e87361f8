package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/internal/mtm"
	"mtm/sql/notify"
)

// outcomeQuestion asks the event loop for a transaction's outcome, which the loop reads from the state machine between two steps.
type outcomeQuestion struct {
	coordinator.Event
	gid    mtm.GID
	answer chan outcomeAnswer // answer has capacity 1, so that the event loop never blocks on it.
}

// outcomeAnswer is the reply to an outcomeQuestion. It is delivered like an action, after all journal records that were pending when it was
// computed are durable, so that no crash can invalidate it.
type outcomeAnswer struct {
	coordinator.Action
	to        chan outcomeAnswer
	outcome   string // outcome is "committed", "aborted", "in progress", or "" if the state machine does not know (coordinator.Node.Outcome).
	inJournal bool
	byNumber  bool // outcome holds only if the journal has the GID with its generation
}

func (q outcomeQuestion) ask(n *coordinator.Node) outcomeAnswer {
	return outcomeAnswer{to: q.answer, outcome: n.Outcome(q.gid), inJournal: n.InJournal(q.gid), byNumber: n.KnowsOnlyNumber(q.gid)}
}

// OutcomeHere returns the outcome of transaction gid as far as this node knows it, without asking other nodes. The values are those of the SQL
// function mtm.outcome(), with "" for NULL.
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
	if !a.byNumber && (a.outcome != "" || !a.inJournal) {
		return a.outcome, nil
	}
	fate, err := e.cfg.Journal.Fate(gid)
	switch {
	case err != nil:
		return "", err
	case a.byNumber && fate != journal.Unknown:
		return a.outcome, nil
	case fate == journal.Committed:
		return coordinator.OutcomeCommitted, nil
	case fate == journal.NoCommit:
		return coordinator.OutcomeAborted, nil
	}
	return "", nil
}

// HaveNow returns the set of transactions that are committed on this node. It first waits for the commits in progress, so the set includes every
// transaction that PostgreSQL has made visible to any session.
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

// caughtAsk asks the event loop to signal when this node has committed all that another node had committed at some moment (at).
type caughtAsk struct {
	coordinator.Tick // Tick is embedded only so that this request can be posted to the event loop as an Event. Its time is unused.
	at               notify.Position
	// caught is closed when this node has committed all that another node had (at). The relay of that node's NOTIFY messages waits for this, for
	// example, so that listeners see the data.
	caught chan struct{}
	gone   <-chan struct{}
}

// Caught blocks until this node is online, and has finished all transactions in at, a position that HaveNow returned on another node.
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

// haveWait is how long a request for the set of transactions committed on this node (HaveNow) waits for commits in progress before it fails.
const haveWait = 5 * time.Second

// WhileIdle runs do while no prepared transaction is being committed or rolled back. do gets have, the set of the cluster's transactions that this
// node's PostgreSQL has committed, which stays exact while do runs. Commits wait meanwhile, for holdWait at most. Call WhileIdle only after Attach.
func (e *Engine) WhileIdle(ctx context.Context, do func(ctx context.Context, s coordinator.Status, have []mtm.OriginHave) error) error {
	return e.current.Load().finishes.hold(ctx, func(ctx context.Context) error {
		now, err := e.askHave(ctx)
		if err != nil {
			return err
		}
		return do(ctx, now.status, now.have)
	})
}
