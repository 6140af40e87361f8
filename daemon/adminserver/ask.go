package adminserver

import (
	"context"
	"fmt"
	"slices"
	"time"

	ctl "mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/sql/channel"
)

// This file is about what sessions and operators ask the daemon: what became of a transaction.

const (
	answerWait = 3 * time.Second // for an answer; who asks in SQL waits a little longer
	peerWait   = time.Second     // of it, for other nodes

	maxArgument = 12000 // bytes of JSON
)

// outcome is what this node knows, or else what the nodes in reach know.
func (svc *Service) outcome(ctx context.Context, gid mtm.GID) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	known, err := svc.cfg.Core.OutcomeHere(ctx, gid)
	if err != nil || known != "" {
		return known, err
	}
	return svc.OutcomeElsewhere(ctx, gid), nil
}

// OutcomeElsewhere is what the other nodes in reach know of a transaction; "": nothing.
func (svc *Service) OutcomeElsewhere(ctx context.Context, gid mtm.GID) string {
	r, err := svc.cfg.Members.Roster()
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, engine.CallLimit(svc.cfg.Core.Status(), peerWait))
	defer cancel()
	outcomes := ctl.Each(r.Others(), func(id mtm.NodeID) string {
		outcome := svc.outcomeOf(ctx, id, gid)
		if outcome == coordinator.OutcomeCommitted || outcome == coordinator.OutcomeAborted {
			cancel() // one node's word on a decision is final
		}
		return outcome
	})
	for _, outcome := range []string{coordinator.OutcomeCommitted, coordinator.OutcomeAborted, coordinator.OutcomeInProgress} {
		if slices.Contains(outcomes, outcome) {
			return outcome
		}
	}
	return ""
}

// outcomeRequest is what the methods outcome and outcome_here are told, and outcomeReport what they answer.
type outcomeRequest struct {
	GID string `json:"gid"`
}

type outcomeReport struct {
	GID     string `json:"gid"`
	Outcome string `json:"outcome"` // empty: not known
}

// outcomeOf asks another node what it alone knows; "": nothing, or it does not answer.
func (svc *Service) outcomeOf(ctx context.Context, id mtm.NodeID, gid mtm.GID) string {
	var a outcomeReport
	err := ctl.Dialer(svc.cfg.Members.Dial).Call(ctx, id, ctl.NoLimit, func(ctx context.Context, conn *ctl.Conn) error {
		return conn.Call(ctx, "outcome_here", outcomeRequest{gid.String()}, &a)
	})
	if err != nil {
		svc.cfg.Log.Debug("could not ask a node for an outcome", logkey.Node, id, logkey.Error, err)
		return ""
	}
	return a.Outcome
}

// tellOutcome answers the methods outcome and outcome_here.
func (svc *Service) tellOutcome(ctx context.Context, req outcomeRequest, find func(context.Context, mtm.GID) (string, error)) (outcomeReport, error) {
	gid, ok := mtm.ParseGID(req.GID)
	if !ok {
		return outcomeReport{}, fmt.Errorf("%.100q is not a valid transaction identifier", req.GID)
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	outcome, err := find(ctx, gid)
	return outcomeReport{GID: req.GID, Outcome: outcome}, err
}

// Answer implements channel.AnswerFunc.
func (svc *Service) Answer(ctx context.Context, r channel.Request) (any, *mtm.Error) {
	switch r.Kind {
	case channel.AddNode:
		return nil, withArgument(r, svc.jobs.beginAdd)
	case channel.DropNode:
		return nil, withArgument(r, svc.jobs.beginDrop)
	case channel.CheckQuery:
		return nil, withArgument(r, svc.jobs.beginCheck)
	case channel.Progress:
		return svc.jobs.progress(r.PID)
	case channel.Numbers:
		return nil, withArgument(r, func(_ int32, n channel.Reservation) *mtm.Error { return svc.cfg.Reserve(ctx, n.Sequence, n.Count) })
	case channel.Outcome:
		return svc.answerOutcome(ctx, r)
	case channel.Route:
		return string(svc.cfg.Settings.Current().Route()), nil
	case channel.LastGID:
		if gid := svc.cfg.LastGID(r.PID); !gid.IsZero() {
			return gid.String(), nil
		}
		return "", nil
	}
	return nil, &mtm.Error{Code: "0A000", Msg: "this mtmd (" + svc.cfg.Version + ") does not support this request"}
}

// withArgument calls do with the process and the argument of r.
func withArgument[T any](r channel.Request, do func(pid int32, argument T) *mtm.Error) *mtm.Error {
	if len(r.Argument) > maxArgument {
		return &mtm.Error{Code: "22023", Msg: "the argument is too long"}
	}
	var argument T
	if failure := r.Decode(&argument); failure != nil {
		return failure
	}
	return do(r.PID, argument)
}

func (svc *Service) answerOutcome(ctx context.Context, r channel.Request) (string, *mtm.Error) {
	var text string
	if failure := r.Decode(&text); failure != nil {
		return "", failure
	}
	gid, ok := mtm.ParseGID(text)
	if !ok {
		return "", &mtm.Error{Code: "22023", Msg: "\"" + text + "\" is not a valid transaction identifier"}
	}
	outcome, err := svc.outcome(ctx, gid)
	if err != nil {
		return "", &mtm.Error{Code: "55000", Msg: err.Error()}
	}
	return outcome, nil
}
