package engine

import (
	"context"
	"fmt"

	"mtm"
	"mtm/coordinator"
	"mtm/coordinator/journal"
)

// SealedDetail is about a node on which a forced quorum was begun.
const SealedDetail = "mtmctl force-quorum was begun on this node. If it was interrupted, run it again; but if the other nodes serve again, run mtmctl reinit for this one."

// SupersededDetail is about a node without which a quorum was forced.
const SupersededDetail = DroppedDetail + " mtmctl force-quorum left it out, so it may hold commits that the cluster lacks."

// surveyQuestion is an event for the loop, which asks the state machine between two steps.
type surveyQuestion struct {
	coordinator.Event
	gids   []mtm.GID
	answer chan surveyAnswer // has room for one
}

// surveyAnswer is told once all that it rests on is durable, like outcomeAnswer.
type surveyAnswer struct {
	coordinator.Action
	to        chan surveyAnswer
	survivor  coordinator.Survivor
	inJournal []mtm.GID
}

func (q surveyQuestion) ask(n *coordinator.Node) surveyAnswer {
	a := surveyAnswer{to: q.answer, survivor: n.Survivor(q.gids)}
	for _, gid := range q.gids {
		if a.survivor.Evidence[gid].Outcome == "" && n.InJournal(gid) {
			a.inJournal = append(a.inJournal, gid)
		}
	}
	return a
}

func (a surveyAnswer) tell() { a.to <- a }

// Survey reports the node's durable state for a forced quorum, after all events that were posted before.
func (e *Engine) Survey(ctx context.Context, gids []mtm.GID) (coordinator.Survivor, error) {
	if e.Status() == nil {
		return coordinator.Survivor{}, fmt.Errorf("node %d is not part of a running cluster", e.cfg.NodeID)
	}
	q := surveyQuestion{gids: gids, answer: make(chan surveyAnswer, 1)}
	e.mail.post(q)
	var a surveyAnswer
	select {
	case a = <-q.answer:
	case <-ctx.Done():
		return coordinator.Survivor{}, fmt.Errorf("node %d does not answer: %w", e.cfg.NodeID, ctx.Err())
	}
	s := a.survivor
	for _, gid := range a.inJournal {
		switch outcome, err := e.cfg.Journal.Fate(gid); {
		case err != nil:
			return s, err
		case outcome == journal.Committed:
			s.Evidence[gid] = coordinator.Evidence{Outcome: coordinator.OutcomeCommitted, Finished: true}
		case outcome == journal.NoCommit:
			s.Evidence[gid] = coordinator.Evidence{Outcome: coordinator.OutcomeAborted, Finished: true}
		}
	}
	shown := e.Status() // what the rest of the daemon goes by lags a little
	s.Serves = s.Serves && shown.Status == mtm.StatusOnline && shown.Generation == s.State.Gen
	return s, nil
}

// Status is that of the state machine before it has heard of any other node. Call it before Attach.
func (r *Restored) Status() coordinator.Status { return r.node.Status() }
