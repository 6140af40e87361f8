package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestAContestHasGoalsForRateAndFailures(t *testing.T) {
	systems := []*system{{title: "mtm"}, {title: "earlier"}}
	results := map[*system]sample{systems[0]: {count: 99, failed: 1, rate: 90}, systems[1]: {count: 80, failed: 20, rate: 100}}
	contests := []contest{{title: "load", rate: target{atLeast, 0.85, 0}, failed: target{below, 1, 0}, turn: func(s *system) (sample, error) { return results[s], nil }}}
	var report strings.Builder
	l := &lab{choices: choices{rounds: 2}, report: &report, started: time.Now()}
	goals, err := l.runContests("Title", "Method.", systems, contests)
	require.NoError(t, err)
	require.Contains(t, goalTable(goals), "| Title: load | 90.0 tps | earlier: 100 tps | **0.90** | ≥ 0.85 | – | met |\n"+
		"| Title: load, percent that failed | 2 of 200 | earlier: 40 of 200 | **1.00** | < 1 | – | **missed** |\n")

	page, err := fillPage("<!-- bench: Title -->\n<!-- end -->", report.String())
	require.NoError(t, err)
	require.Contains(t, page, "| load | system | tps | failed, % |")
	require.Contains(t, page, "| load | earlier | 100 (100 to 100) | 20.0 |")

	goals, err = l.runContests("Title", "Method.", systems[:1], contests)
	require.NoError(t, err)
	require.Len(t, goals, 1, "alone, there is no ratio")
}

func TestOnlyErrorsFromTheServerCountAsFailures(t *testing.T) {
	failing, succeeding := new(pgx.Conn), new(pgx.Conn)
	attempt := func(all sessions, failure error) (sample, error) {
		return all.attempt(t.Context(), 0, time.Hour, func(_ context.Context, conn *pgx.Conn) error {
			if conn == failing {
				return failure
			}
			return nil
		})
	}
	conflict := &pgconn.PgError{Code: "40001"}
	got, err := attempt(sessions{failing, succeeding}, conflict)
	require.NoError(t, err)
	require.Equal(t, [2]int{1, 1}, [2]int{got.count, got.failed})
	_, err = attempt(sessions{failing}, conflict)
	require.ErrorIs(t, err, errAllFailed)
	_, err = attempt(sessions{failing, succeeding}, io.EOF)
	require.ErrorIs(t, err, io.EOF)
}
