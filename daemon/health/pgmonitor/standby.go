package pgmonitor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

// This file finds out that a node's commits wait for a synchronous standby. PostgreSQL shows only what a process waits for at the moment, and
// a healthy standby is waited for too. So the finding rests on several samples, which are taken while commits may be waiting.

var kindStandby = overview.Declare(overview.Declaration{
	Section: overview.OfCommits, Code: overview.CodeStandby, Page: "standbys.md#a-synchronous-standby-that-hangs",
	Meaning: "The node's commits wait for a synchronous standby that hangs, is slow or is not connected.",
	Remedy:  "Bring the standby back, or empty `synchronous_standby_names` on that node, as the hint says.",
})

const (
	standbyScore    = 2  // from which the standby is the cause
	standbyScoreMax = 4  // so that a few contrary samples end the finding
	slowProbe       = 50 // milliseconds from which the probe of a slow node is worth sampling
)

// standbyWaitSQL samples the wait events. It gives whether any statement older than a second waits for a standby, and whether the probe,
// whose application_name is $1, does so (NULL: it is idle).
const standbyWaitSQL = `SELECT current_setting('synchronous_standby_names'),
		coalesce(bool_or(wait_event = 'SyncRep' AND query_start < clock_timestamp() - interval '1 s'), false),
		bool_or(wait_event IS NOT DISTINCT FROM 'SyncRep') FILTER (WHERE application_name = $1 AND wait_event_type IS DISTINCT FROM 'Client')
	FROM pg_stat_get_activity(NULL) WHERE current_setting('synchronous_standby_names') <> ''`

// standbysSQL describes the connected standbys that synchronous_standby_names lists, the furthest behind first.
const standbysSQL = `SELECT application_name, state, coalesce(pg_current_wal_flush_lsn() - flush_lsn, 0)::int8,
		coalesce(pg_current_wal_flush_lsn() - replay_lsn, 0)::int8, coalesce(extract(epoch FROM clock_timestamp() - reply_time), 0)::float8
	FROM pg_stat_replication WHERE sync_priority > 0 ORDER BY 3 DESC, 4 DESC, 1 LIMIT 3`

// standby is a row of standbysSQL.
type standby struct {
	Name, State           string
	Unflushed, Unreplayed int64   // bytes of WAL
	Silent                float64 // seconds since its last reply
}

func (s standby) String() string {
	return fmt.Sprintf("%q (%s) last replied %s ago, with %d bytes of WAL to flush and %d to replay",
		s.Name, s.State, overview.Span(time.Duration(s.Silent*float64(time.Second))), s.Unflushed, s.Unreplayed)
}

// standbySample is a row of standbyWaitSQL.
type standbySample struct {
	names string
	hangs bool
	probe *bool
}

// standbyWatch holds the finding. One goroutine samples.
type standbyWatch struct {
	score int
	found atomic.Pointer[overview.Warning] // nil: none
}

// add counts a sample. slow says that the node counts as slow, and that its probe is.
func (w *standbyWatch) add(s standbySample, slow bool) {
	switch {
	case s.hangs || slow && s.probe != nil && *s.probe:
		w.score = min(w.score+1, standbyScoreMax)
	case !slow || s.names == "":
		w.score = max(w.score-standbyScore, 0)
	case s.probe != nil: // it waits for something else
		w.score = max(w.score-1, 0)
	}
}

func isSlow(s *coordinator.Status) bool {
	return s.Probe >= slowProbe && (slices.ContainsFunc(s.Slow, func(m mtm.Slowness) bool { return m.Node == s.ID }) ||
		slices.ContainsFunc(s.Absent, func(a mtm.Absence) bool { return a.Node == s.ID }))
}

// lookAtStandbys takes a sample, if commits may be waiting.
func (mon *Monitor) lookAtStandbys(ctx context.Context) {
	w, status := &mon.standbys, mon.cfg.Status()
	if status == nil || w.score == 0 && status.Probe < slowProbe && status.InFlight == 0 && status.Donor == 0 {
		return
	}
	if mon.Outage() != nil {
		w.score = 0
		w.found.Store(nil)
		return
	}
	var sample standbySample
	var standbys []standby
	err := mon.cfg.Peek(ctx, func(conn *pgx.Conn) error {
		if err := conn.QueryRow(ctx, standbyWaitSQL, pgpool.Probe.App).Scan(&sample.names, &sample.hangs, &sample.probe); err != nil {
			return err
		}
		if w.add(sample, isSlow(status)); w.score < standbyScore {
			return nil
		}
		rows, _ := conn.Query(ctx, standbysSQL) // the rows have its error
		var err error
		standbys, err = pgx.CollectRows(rows, pgx.RowToStructByPos[standby])
		return err
	})
	if err != nil { // a cause that cannot be seen is not named
		w.score = 0
	}
	if w.score < standbyScore || sample.names == "" {
		w.found.Store(nil)
	} else {
		w.found.Store(new(standbyWarning(sample.names, standbys)))
	}
}

func standbyWarning(names string, connected []standby) overview.Warning {
	states := []string{"none of them is connected"}
	if len(connected) > 0 {
		states = nil
	}
	for _, s := range connected {
		states = append(states, s.String())
	}
	return kindStandby.New(
		fmt.Sprintf("its commits wait for a synchronous standby (synchronous_standby_names = '%.200s'): %s", names, strings.Join(states, "; ")),
		"Bring the standby back. Or go on without it: on a direct connection to this node's PostgreSQL, run "+
			"ALTER SYSTEM SET synchronous_standby_names = ''; and then SELECT pg_reload_conf();")
}

// Standbys warns while this node's commits wait for a synchronous standby. It never blocks.
func (mon *Monitor) Standbys() []overview.Warning {
	if w := mon.standbys.found.Load(); w != nil {
		return []overview.Warning{*w}
	}
	return nil
}
