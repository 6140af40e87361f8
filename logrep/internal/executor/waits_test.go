package executor

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/logrep/pgoutput"
)

func TestASessionKnowsInWhichTableItWaits(t *testing.T) {
	lines := newApplyRel(pgoutput.Relation{Schema: "s", Name: "lines"}, 0)
	waits := &pgconn.Notice{Code: "00000", Message: "process 71 still waiting for ShareLock on transaction 747 after 2.1 ms"}
	var s Session
	w := &s.waits

	w.sending([]sentStmt{{}, {rel: orders}, {call: []sentStmt{{rel: orders}}}})
	require.Equal(t, "s.orders", s.WaitsIn(), "one table needs no notice")
	w.answering = &sentStmt{}
	w.noticed(waits)
	require.Empty(t, s.WaitsIn(), "as for an advisory lock")

	w.sending([]sentStmt{{rel: orders}, {rel: lines}, {rel: lines}})
	require.Empty(t, s.WaitsIn())
	w.answering = &sentStmt{rel: lines}
	w.noticed(waits)
	require.Equal(t, "s.lines", s.WaitsIn())
	w.noticed(&pgconn.Notice{Code: "00000", Message: "process 71 acquired ShareLock on transaction 747 after 9.3 ms"})
	require.Empty(t, s.WaitsIn(), "the next wait may be for somebody who has never used that table")

	w.answering = &sentStmt{call: []sentStmt{{rel: orders}, {rel: lines}}}
	w.noticed(waits)
	require.Empty(t, s.WaitsIn(), "the notice does not say which statement of the call waits")

	w.noticedEarly([]byte("M" + waits.Message + "\x00Wwhile updating tuple (0,1) in relation \"lines\"\nSQL statement \"secret\"\x00"))
	require.Equal(t, "lines", s.WaitsIn())
}
