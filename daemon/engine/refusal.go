package engine

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"mtm/coordinator"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

// ErrStopping is what clients are told during a shutdown.
var ErrStopping = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command"}

// whyEnded returns the error for a client whose wait was ended by ctx. If an internal error is stopping the daemon, the client gets a shutdown
// error, since its statement is not at fault.
func whyEnded(ctx context.Context) error {
	cause := context.Cause(ctx)
	if _, ours := errors.AsType[*mtm.Error](cause); ours || errors.Is(cause, ctx.Err()) {
		return cause
	}
	return &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection because mtmd is exiting after an error", Err: cause}
}

// onStatus handles a new status s of the state machine; was is the previous one, or nil at first. It updates whether clients are refused. Unless
// only the progress of a recovery differs, it also logs the status and calls changed.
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

// onCounted stores a status that differs from the last only in counts and measurements. It refreshes the clients' error if the wait before this
// node may rejoin has changed.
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

// refusalOf returns the error for clients of a node with status s that lacks permission to serve reads (its lease), or nil if they should wait
// because the lease is expected soon. referee says that a third process decides which of two nodes goes on alone when they lose each other. Their
// clients then wait: one node may soon be chosen, and the other then learns that it may not serve.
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
			// The node is only adopting a new membership, and has no commits to fetch from another node. That is brief, so
			// clients wait and get no error.
			return nil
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

// DroppedDetail is the error detail for a node that was dropped from the cluster.
const DroppedDetail = "This node was dropped from the cluster."

// TruncatedDetail is the error detail for a node that cannot recover, because the other nodes have discarded the journal records that it lacks.
const TruncatedDetail = "It was offline for longer than the other nodes retain their journals (journal_retention), and needs a fresh copy: " + store.AddAnew + "."
