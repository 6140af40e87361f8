package engine

import (
	"context"
	"fmt"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/internal/mtm"
)

// SealedDetail is the error detail for a node on which mtmctl force-quorum was started, but has not finished.
const SealedDetail = "mtmctl force-quorum was begun on this node. If it was interrupted, run it again; but if the other nodes serve again, run mtmctl reinit for this one."

// SupersededDetail is the error detail for a node that mtmctl force-quorum has left out of the cluster.
const SupersededDetail = DroppedDetail + " mtmctl force-quorum left it out, so it may hold commits that the cluster lacks."

// surveyQuestion asks the event loop for the state that mtmctl force-quorum needs from this node in order to let a minority continue without the
// lost nodes. The loop owns the state machine, and reads the answer from it between two events.
type surveyQuestion struct {
	coordinator.Event
	gids   []mtm.GID
	answer chan surveyAnswer // answer has capacity 1, so that the event loop never blocks on it.
}

// surveyAnswer is the reply to a surveyQuestion. It is delivered only after all journal records on which it depends are durable.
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

// Survey returns the node's durable state for planning a forced quorum, with what it knows of the outcomes of gids. The result reflects all
// events that were posted before the call.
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
	// Report that the node serves clients only if its published status, which lags a little behind the state machine, says so too. Otherwise mtmctl
	// force-quorum could return while the rest of the daemon still treats the node as offline.
	shown := e.Status()
	s.Serves = s.Serves && shown.Status == mtm.StatusOnline && shown.Generation == s.State.Gen
	return s, nil
}

// Status returns the state machine's status as rebuilt from the journal at startup. Call it only before Attach hands the machine to the event loop.
func (r *Restored) Status() coordinator.Status { return r.node.Status() }
