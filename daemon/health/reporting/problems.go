package reporting

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm/admin/overview"
	"mtm/admin/verify"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/health/pgmonitor"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/text/public"
)

const aloneDetail = "it continues alone under the referee's grant: its commits are not replicated until the other node returns"

// problems is what the node knows to be wrong with itself. The cause that keeps it from serving comes first.
func (rep *Reporter) problems(s *coordinator.Status) (all []overview.Warning) {
	if err := rep.outage(); err != nil {
		all = append(all, kindPostgresDown.New("PostgreSQL is unavailable: "+public.Text(err), withLogHint(outageHint(err), err)))
	}
	if state := rep.drain(); state != "" {
		all = append(all, kindDraining.New("it is "+state+", and turns new sessions away",
			fmt.Sprintf("To serve again, run mtmctl drain %d --undo, or restart mtmd.", rep.cfg.NodeID)))
	}
	for _, check := range rep.cfg.Checks {
		all = append(all, check()...)
	}
	if rep.damage() == overview.Quarantined {
		w := kindQuarantined.New("it is quarantined: it refuses clients where its data is wrong, and is neither leader nor donor", verify.RunRepair)
		if !slices.ContainsFunc(all, needsRepair) {
			w.Hint = "That ends with the cause, which another warning of this node names."
		}
		all = append(all, w)
	}
	if !slices.ContainsFunc(all, overview.Warning.StopsNode) {
		all = append(all, rep.whyNotServing(s)...)
	}
	if board := rep.cfg.Monitoring.Retries; board != nil && slices.ContainsFunc(all, overview.Explains) {
		board.Excuse()
	}
	all = append(all, rep.retryProblems()...)
	if found := rep.seen.backups.Load(); found != nil {
		all = append(all, *found...)
	}
	if s != nil {
		all = append(all, refusalProblems(*s)...)
		if s.Held {
			all = append(all, overview.KindPaused.New("elections are paused", "Run mtmctl resume when the work is done."))
		}
		if s.Generation.Sole() && s.Generation.Members.Has(rep.cfg.NodeID) && s.Status == mtm.StatusOnline && rep.outage() == nil {
			all = append(all, kindAlone.New(aloneDetail, ""))
		}
		all = append(all, rep.cfg.Warnings()...)
	}
	if w := rep.seen.certificate.Load(); w != nil {
		all = append(all, certificateProblems(rep.cfg.NodeID, w.End(), w.Refused(), time.Now())...)
	}
	return all
}

func needsRepair(w overview.Warning) bool { return w.Code == overview.CodeIncidents }

func outageHint(err error) string {
	if hint := causeHint(err); hint != "" {
		return hint
	}
	if misordered, is := errors.AsType[*pgmonitor.MisorderedError](err); is {
		return misordered.Hint()
	}
	if errors.Is(err, context.DeadlineExceeded) { // it runs, so it cannot be started
		return "Check the load and the disks of its machine. If PostgreSQL's processes are stopped, send them SIGCONT; else kill them, and start PostgreSQL."
	}
	return "Start PostgreSQL, or see its log. The node then rejoins by itself."
}

func (rep *Reporter) drain() string {
	if rep.cfg.Drain == nil {
		return ""
	}
	return rep.cfg.Drain()
}

// whyNotServing is the cause that the state machine knows, unless that lies with other nodes.
func (rep *Reporter) whyNotServing(s *coordinator.Status) []overview.Warning {
	told := ""
	if e := rep.cfg.Core.Refusal(); e != nil {
		told = e.Detail
	}
	switch {
	case s == nil && told != "" && len(rep.storedNodes()) == 0:
		return []overview.Warning{kindNotInCluster.New(told, "")}
	case s == nil && told != "":
		return []overview.Warning{overview.KindNotServing.New(told, "")}
	case s == nil:
	case s.Superseded:
		return []overview.Warning{overview.KindDropped.New(engine.SupersededDetail, fmt.Sprintf("mtmctl reinit %d gives it a fresh copy.", s.ID))}
	case s.Sealed:
		return []overview.Warning{overview.KindNotServing.New(engine.SealedDetail, "")}
	case s.Dropped:
		return []overview.Warning{overview.KindDropped.New(engine.DroppedDetail, "Stop its mtmd, and remove it from --node and MTM_NODES. Or bring it back with mtmctl reinit.")}
	case s.Truncated:
		return []overview.Warning{kindTooFarBehind.New(engine.TruncatedDetail, "")}
	case engine.KeptOut(*s) != "":
		return []overview.Warning{overview.KindKeptOut.New(engine.KeptOut(*s), "")}
	case s.NoSlot:
		return []overview.Warning{kindNoSlot.New("its replication slot is being created, which requires all open and prepared transactions to end",
			"Until then it serves only reads, COMMIT PREPARED and ROLLBACK PREPARED. If this lasts, see pg_prepared_xacts and the log of its mtmd.")}
	case s.Status != mtm.StatusOnline && s.Status != mtm.StatusIsolated && s.Donor == 0 && s.Behind == 0 && told != "": // as during an upgrade of schema mtm
		return []overview.Warning{overview.KindNotServing.New(told, "")}
	}
	return nil
}

func certificateProblems(id mtm.NodeID, expiry time.Time, refused error, now time.Time) []overview.Warning {
	hint := overview.RenewalHint(cert.NodeName(int(id))) + " If the authority expires too, replace that instead."
	return overview.Certificate{What: "its certificate", End: expiry, Hint: hint, Refused: refused}.Warnings(now)
}
