package reporting

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/events"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/internal/text/public"
)

// fixedCore is a state machine with a given status.
type fixedCore struct {
	*engine.Engine
	status coordinator.Status
}

func (c fixedCore) Status() *coordinator.Status { return &c.status }
func (fixedCore) Refusal() *mtm.Error           { return nil }

func statusOf(status mtm.Status, num uint64, members, configured mtm.NodeSet) coordinator.Status {
	return coordinator.Status{ID: 1, Status: status, Connected: members, Generation: mtm.Generation{Num: num, Members: members, Configured: configured}}
}

func reporterOf(t *testing.T, s coordinator.Status) *Reporter {
	log := events.Open(t.TempDir(), 1, slog.New(slog.DiscardHandler))
	t.Cleanup(log.Close)
	return New(Config{
		NodeID: 1, Version: "1.0", Core: fixedCore{engine.New(engine.Config{NodeID: 1}), s}, Warnings: func() []overview.Warning { return nil },
		ClusterLocks: func() bool { return false }, Leader: func() mtm.NodeID { return 0 }, Monitoring: Monitoring{Events: log},
	})
}

func TestDetailNamesTheCauseAndNotTheLostLinks(t *testing.T) {
	s := statusOf(mtm.StatusIsolated, 1, mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2, 3))
	s.Connected = mtm.Nodes(1)
	rep := reporterOf(t, s)
	require.Equal(t, "nodes {2,3} are unreachable", rep.Report().Detail)
	rep.cfg.Drain = func() string { return "drained" }
	require.Contains(t, rep.Report().Detail, "it is drained")
	rep.cfg.Monitoring.Outage = func() error { return errors.New("failed:\n\tconnection refused") }
	require.Equal(t, "PostgreSQL is unavailable: failed: connection refused", rep.Report().Detail)
}

func TestAWarningOfTheConfigurationIsReportedAsProblemAndAsText(t *testing.T) {
	rep := reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2, 3)))
	found := []overview.Warning{{Severity: overview.Warn, Code: overview.CodeConfiguration, Cause: "publication", Message: "text"}}
	rep.cfg.Warnings = func() []overview.Warning { return found }
	require.Equal(t, found, rep.Report().Problems)
	require.Equal(t, []string{"text"}, rep.Report().Warnings)
}

func TestSoleNodeWithoutPostgresDoesNotServe(t *testing.T) {
	rep := reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1), mtm.Nodes(1)))
	require.True(t, rep.serves(rep.Report()))
	rep.cfg.Monitoring.Outage = func() error { return errors.New("down") }
	require.False(t, rep.serves(rep.Report()))
}

func severities(warnings []overview.Warning) (all string) {
	for _, w := range warnings {
		all += string(w.Severity)
	}
	return all
}

func TestThresholds(t *testing.T) {
	now := time.Now()
	for days, want := range map[int]string{31: "", 29: "warning", 6: "critical", -1: "critical"} {
		require.Equal(t, want, severities(certificateProblems(1, now.AddDate(0, 0, days), nil, now)), "%d days", days)
	}
}

func TestChangesOfStatusBecomeEvents(t *testing.T) {
	all, two := mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2)
	rep := reporterOf(t, coordinator.Status{})
	h := rep.newStatusHistory()
	h.note(statusOf(mtm.StatusOnline, 1, all, all))
	h.note(statusOf(mtm.StatusRecovery, 2, two, all))
	h.note(statusOf(mtm.StatusOnline, 2, two, all))
	rep.newStatusHistory().note(statusOf(mtm.StatusDisabled, 3, mtm.Nodes(1), two)) // after a restart
	full := []overview.Warning{kindStorage.New("full", "")}
	rep.noteProblems(nil, full)
	rep.noteProblems(full, full)
	rep.noteProblems(full, nil)
	var got []string
	for _, e := range rep.cfg.Monitoring.Events.All() {
		got = append(got, e.Message)
	}
	require.Equal(t, []string{
		"mtmd 1.0 started", "connected to node 2", "connected to node 3", "generation 1: members 1,2,3", "status: online",
		"lost the link to node 3", "generation 2: members 1,2, without node 3",
		"generation 3: members 1, without node 2", "node 3 was dropped", "full", "no longer true: full",
	}, got)
}

func TestOverviewIsCached(t *testing.T) {
	rep := reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1), mtm.Nodes(1)))
	require.Equal(t, []int{1}, rep.Overview(t.Context()).Serving())
	rep.record(overview.EventStatus, overview.Notice, "later")
	rep.cache.last.Time = time.Now().Add(time.Hour) // however slow the machine is
	require.Len(t, rep.Overview(t.Context()).Events, 1)
	rep.cache.last.Time = time.Now().Add(-overviewFresh)
	require.Len(t, rep.Overview(t.Context()).Events, 2)
}

func TestStatesOfTheCoreAreNamed(t *testing.T) {
	for detail, s := range map[string]coordinator.Status{
		engine.DroppedDetail: {Dropped: true}, engine.SupersededDetail: {Dropped: true, Superseded: true},
		engine.SealedDetail: {Sealed: true}, engine.TruncatedDetail: {Truncated: true},
	} {
		r := reporterOf(t, s).Report()
		require.Equal(t, detail, r.Detail)
		require.True(t, r.Problems[0].StopsNode())
	}
}

func TestAStuckTaskQuotesNoValue(t *testing.T) {
	rep, now := reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1), mtm.Nodes(1))), time.Now()
	rep.cfg.Monitoring.Retries = retry.NewBoard(func() time.Time { return now })
	log := rep.cfg.Monitoring.Retries.Logger(slog.New(slog.DiscardHandler))
	for range 3 {
		now = now.Add(retry.Patience)
		retry.Task{Failure: "it fails", Hint: "Mend it."}.Failed(log, &pgconn.PgError{Code: "22012", Message: "secret"})
	}
	require.Equal(t, []overview.Warning{kindRetrying.New("it fails, for 0 s: division_by_zero (SQLSTATE 22012)",
		"Mend it. The log of this node's mtmd has the full error.")}, rep.retryProblems())
}

func TestTheStatusSaysThatItIsPublic(t *testing.T) {
	own, err := json.Marshal(reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1), mtm.Nodes(1))).Report())
	require.NoError(t, err)
	shown, events := overview.Public(own)
	require.JSONEq(t, string(own), string(shown))
	require.True(t, events)
}

func TestHintsFollowTheCause(t *testing.T) {
	full := []error{
		&pgconn.PgError{Code: "53100"}, &mtm.Error{Code: "53100"}, fmt.Errorf("write: %w", syscall.ENOSPC),
		&mtm.Error{Code: mtm.CodeSerialization, Public: public.Text(&pgconn.PgError{Code: "53100"})},
	}
	for _, cause := range full {
		rep, now := reporterOf(t, statusOf(mtm.StatusOnline, 1, mtm.Nodes(1), mtm.Nodes(1))), time.Now()
		rep.cfg.Monitoring.Retries = retry.NewBoard(func() time.Time { return now })
		log := rep.cfg.Monitoring.Retries.Logger(slog.New(slog.DiscardHandler))
		for range 3 {
			now = now.Add(retry.Patience)
			retry.Task{Failure: "it fails", Hint: "Run mtmctl reinit."}.Failed(log, cause)
		}
		for _, hint := range []string{rep.retryProblems()[0].Hint, outageHint(cause), refusalHint(2, cause)} {
			require.Contains(t, hint, "Free some space", cause)
			require.NotContains(t, hint, "reinit", cause)
		}
	}
	require.Contains(t, outageHint(fmt.Errorf("connect: %w", context.DeadlineExceeded)), "SIGCONT")
	require.Contains(t, outageHint(syscall.ECONNREFUSED), "Start PostgreSQL")
}
