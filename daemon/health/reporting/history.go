package reporting

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/process/retry"
)

// watchEvery is how often disks, warnings and the referee are looked at.
const watchEvery = time.Second

func (rep *Reporter) record(kind overview.EventKind, severity overview.Severity, format string, args ...any) {
	rep.cfg.Monitoring.Events.Record(overview.Event{Kind: kind, Severity: severity, Message: fmt.Sprintf(format, args...)})
}

// statusHistory turns the changes of the state machine's status into events.
type statusHistory struct {
	rep        *Reporter
	was        coordinator.Status  // zero at first
	status     mtm.Status          // as last recorded
	generation overview.Generation // likewise, also before a restart
}

func (rep *Reporter) newStatusHistory() *statusHistory {
	h := &statusHistory{rep: rep, status: mtm.StatusDisabled}
	for _, e := range rep.cfg.Monitoring.Events.All() {
		if e.Generation != nil {
			h.generation = *e.Generation
		}
	}
	return h
}

// note runs in the event loop, so it does not block.
func (h *statusHistory) note(s coordinator.Status) {
	for _, id := range h.was.Connected.Minus(s.Connected).IDs() {
		why := ""
		if link, _ := h.rep.link(id); link.LastError != "" {
			why = ": " + link.LastError
		}
		h.rep.record(overview.EventLink, overview.Warn, "lost the link to node %d%s", id, why)
	}
	for _, id := range s.Connected.Without(s.ID).Minus(h.was.Connected).IDs() {
		h.rep.record(overview.EventLink, overview.Notice, "connected to node %d", id)
	}
	if s.Held && !h.was.Held {
		h.rep.record(overview.EventPause, overview.Warn, "elections are paused")
	} else if h.was.Held && !s.Held {
		h.rep.record(overview.EventPause, overview.Notice, "elections are resumed")
	}
	if s.Generation.Num != h.generation.Num {
		h.noteGeneration(s.Generation)
	}
	// Every member passes through recovery for a moment when the generation changes.
	if passing := s.Status == mtm.StatusRecovery && s.Donor == 0; s.Status != h.status && !passing {
		h.noteStatus(s)
	}
	h.was = s
}

func (h *statusHistory) noteGeneration(gen mtm.Generation) {
	now := overview.Generation{Num: gen.Num, Members: store.Numbers(gen.Members), Configured: store.Numbers(gen.Configured)}
	e := overview.Event{Kind: overview.EventGeneration, Severity: overview.Notice, Generation: &now,
		Message: fmt.Sprintf("generation %d: members %s", now.Num, overview.List(now.Members))}
	if out := gen.Configured.Minus(gen.Members); out != 0 {
		e.Severity, e.Message = overview.Warn, e.Message+", without "+overview.NodeList(store.Numbers(out))
	}
	h.rep.cfg.Monitoring.Events.Record(e)
	for id := 1; id <= mtm.MaxNodes && h.generation.Num != 0; id++ {
		if was, is := slices.Contains(h.generation.Configured, id), slices.Contains(now.Configured, id); is && !was {
			h.rep.record(overview.EventMembership, overview.Notice, "node %d was added", id)
		} else if was && !is {
			h.rep.record(overview.EventMembership, overview.Notice, "node %d was dropped", id)
		}
	}
	h.generation = now
}

func (h *statusHistory) noteStatus(s coordinator.Status) {
	severity, from := overview.Notice, ""
	if s.Status == mtm.StatusDisabled || s.Status == mtm.StatusIsolated {
		severity = overview.Warn
	}
	if s.Donor != 0 {
		from = fmt.Sprintf(", from node %d", s.Donor)
	}
	h.rep.record(overview.EventStatus, severity, "status: %s%s", s.Status, from)
	h.status = s.Status
}

// Watch measures the disks, and records the warnings that begin and end, until ctx ends.
func (rep *Reporter) Watch(ctx context.Context, certificate *cert.Watch) error {
	rep.seen.certificate.Store(certificate)
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	var was Report
	var hang lingeringHang
	refusals := map[mtm.NodeID]string{}
	for {
		rep.seen.backups.Store(new(backupProblems(rep.cfg.Monitoring.DataDir, time.Now())))
		rep.logRefusals(refusals)
		now := rep.Report()
		now.Problems = hang.keep(time.Now(), now.Problems)
		rep.noteProblems(was.Problems, now.Problems)
		rep.noteReferee(was.Referee, now.Referee)
		was = now
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			tick.Reset(retry.Until(watchEvery))
		}
	}
}

// loggedElsewhere are the causes whose beginning and end other events tell.
var loggedElsewhere = []overview.Code{
	overview.CodePostgresDown, overview.CodeDraining, overview.CodePaused, overview.CodeIncidents, overview.CodeNotInCluster, overview.CodeNotServing,
	overview.CodeSlow, overview.CodeKeptOut,
}

// noteProblems compares by cause and severity, since messages have numbers that change.
func (rep *Reporter) noteProblems(was, now []overview.Warning) {
	for _, w := range now {
		known := slices.ContainsFunc(was, func(o overview.Warning) bool { return sameCause(o, w) && o.Severity == w.Severity })
		if !known && !slices.Contains(loggedElsewhere, w.Code) {
			rep.record(overview.EventWarning, w.Severity, "%s", eventText(w))
		}
		if !known && w.Code == overview.CodeCommitsHang {
			rep.cfg.Log.Warn(w.Message)
		}
	}
	for _, w := range was {
		lasts := slices.ContainsFunc(now, func(o overview.Warning) bool { return sameCause(o, w) })
		if !lasts && !slices.Contains(loggedElsewhere, w.Code) {
			rep.record(overview.EventWarning, overview.Notice, "no longer true: %s", w.Message)
		}
	}
}

func (rep *Reporter) noteReferee(was, now *engine.RefereeReport) {
	switch reached := was != nil && was.Reachable; {
	case now == nil:
	case now.Reachable && !reached:
		rep.record(overview.EventReferee, overview.Notice, "the referee at %s answers", now.Address)
	case reached && !now.Reachable:
		rep.record(overview.EventReferee, overview.Warn, "the referee at %s does not answer", now.Address)
	}
}
