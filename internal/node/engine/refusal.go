package engine

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/node/logkey"
	"mtm/internal/node/store"
)

// ErrStopping is what clients are told during a shutdown.
var ErrStopping = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command"}

// whyEnded is what a client is told who waited until ctx ended. If an error ends the daemon, that is a shutdown to him, and no internal error of his statement.
func whyEnded(ctx context.Context) error {
	cause := context.Cause(ctx)
	if _, ours := errors.AsType[*mtm.Error](cause); ours || errors.Is(cause, ctx.Err()) {
		return cause
	}
	return &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection because mtmd is exiting after an error", Err: cause}
}

// onStatus tells operators, and lets clients in or turns them away. was is nil at first. changed is called unless only progress differs.
func (e *Engine) onStatus(was *coordinator.Status, s coordinator.Status, changed func()) {
	e.refuseBy(s)
	progress := s
	progress.Behind, progress.InDoubt, progress.Rests = 0, nil, false
	if was != nil {
		before := *was
		before.Behind, before.InDoubt, before.Rests = 0, nil, false
		if SameStatus(before, progress) {
			return
		}
	}
	changed()
	e.cfg.Log.Info("node status", logkey.Status, s.Status, "connected", s.Connected.String(), "generation", s.Generation.String())
	if s.Superseded && (was == nil || !was.Superseded) {
		e.cfg.Log.Error(SupersededDetail)
	}
	if s.Truncated && (was == nil || !was.Truncated) {
		e.cfg.Log.Error(TruncatedDetail)
	}
}

// onCounted takes a status of which only counts and measurements differ from the last.
func (e *Engine) onCounted(s coordinator.Status) {
	if was := e.status.Swap(&s); was != nil && KeptOut(*was) != KeptOut(s) {
		e.refuseBy(s)
	}
}

func (e *Engine) refuseBy(s coordinator.Status) {
	if !e.stopping.Load() {
		e.gate.lease.refuse(e.upgrading.refusal(refusalOf(s, e.cfg.Referee != "")))
	}
}

// refusalOf is what clients are told by a node without a lease; nil: they wait, for it is a matter of a moment.
// With a referee one of two that lost each other may serve in a moment; the other one hears from it that it may not.
func refusalOf(s coordinator.Status, referee bool) *mtm.Error {
	switch s.Status {
	case mtm.StatusOnline:
		return nil
	case mtm.StatusIsolated:
		if s.Connected.IsMajorityOf(s.Generation.Configured) || referee && s.Generation.Configured.Len() == 2 {
			return nil
		}
		return mtm.NotOnline(s.Status, fmt.Sprintf("Nodes %v are unreachable: it is not connected to a majority.",
			s.Generation.Configured.Minus(s.Connected)))
	case mtm.StatusRecovery:
		if s.Donor == 0 && !s.Dropped && s.Generation.Members.Has(s.ID) && s.Connected.IsMajorityOf(s.Generation.Configured) {
			return nil // it changes from one generation to the next, and needs nothing from anybody
		}
	}
	if s.Dropped {
		return droppedError(s)
	}
	detail := ""
	if s.Sealed {
		detail = SealedDetail
	} else if s.Truncated {
		detail = TruncatedDetail
	} else if why := KeptOut(s); why != "" {
		detail = strings.ToUpper(why[:1]) + why[1:] + "."
	} else if s.Behind > 0 {
		detail = fmt.Sprintf("It is %d bytes behind.", s.Behind)
	} else if s.NoSlot {
		detail = "Its replication slot is being created, which requires all open and prepared transactions to end."
	}
	return mtm.NotOnline(s.Status, detail)
}

// droppedError is what clients of a dropped node are told.
func droppedError(s coordinator.Status) *mtm.Error {
	err := mtm.NotOnline(mtm.StatusDisabled, DroppedDetail)
	err.Hint = "Connect to another node. mtmctl reinit gives this one a fresh copy."
	if s.Superseded {
		err.Detail = SupersededDetail
	}
	return err
}

// DroppedDetail is about a node that was dropped.
const DroppedDetail = "This node was dropped from the cluster."

// TruncatedDetail is about a node whose journal_retention at the others has run out.
const TruncatedDetail = "It was offline for longer than the other nodes retain their journals (journal_retention), and needs a fresh copy: " + store.AddAnew + "."
