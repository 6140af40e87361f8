package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

func TestWhoWinsAgainstAnApplier(t *testing.T) {
	const now, ms = uint64(1_800_000_000_000_000), time.Millisecond
	ago := func(d time.Duration) uint64 { return now - uint64(d.Microseconds()) }
	ran := func(d time.Duration) apply.Contest { return apply.Contest{Began: 1, Elapsed: d, Worked: d} }
	with := func(c apply.Contest, change func(*apply.Contest)) apply.Contest { change(&c); return c }
	table := func(c *apply.Contest) { c.TableLock = true }
	advisory := func(c *apply.Contest) { c.Advisory = true }
	busy := func(c *apply.Contest) { c.Busy = c.Elapsed }
	waits := func(c *apply.Contest) { c.Waits = true }
	for name, c := range map[string]struct {
		contest apply.Contest
		remote  uint64
		holder  gateway.Standing
		want    string
	}{
		"short":                         {contest: ran(50 * ms), remote: now, want: "loses"},
		"long":                          {contest: ran(100 * ms), remote: now, want: "is older"},
		"long, but younger":             {contest: ran(100 * ms), remote: ago(200 * ms), want: "loses"},
		"long, and first tried earlier": {ran(100 * ms), ago(200 * ms), gateway.Standing{FirstTry: ago(300 * ms)}, "is older"},
		"long only by its lock wait":    {contest: apply.Contest{Began: 1, Elapsed: time.Second, Worked: ms, Busy: time.Second, Waits: true}, remote: now, want: "loses"},
		"long, against younger DDL":     {contest: ran(100 * ms), remote: now - mtm.HeadStart, want: "is older"},
		"long, and its commit is stuck": {with(ran(time.Second), waits), now, gateway.Standing{Committing: true}, "loses"},
		"long, but aborted meanwhile":   {ran(101 * ms), now, gateway.Standing{Aborted: true}, "loses"},
		"long, but rolled back since":   {ran(101 * ms), now, gateway.Standing{Retreated: time.Unix(1, 0)}, "waits"},
		"a quick locking statement":     {with(ran(20*ms), busy), now, gateway.Standing{Tentative: true}, "waits"},
		"a slow one is long work":       {with(ran(time.Second), busy), now, gateway.Standing{Tentative: true}, "is older"},
		"unless it waits for a lock":    {with(ran(time.Second), waits), now, gateway.Standing{Tentative: true, SessionLock: true}, "loses"},
		"busy":                          {contest: with(ran(20*ms), busy), remote: now, want: "waits"},
		"busy, but younger":             {contest: with(ran(20*ms), busy), remote: ago(30 * ms), want: "loses"},
		"table lock, older writer":      {contest: with(ran(ms), table), remote: ago(time.Hour), want: "table lock"},
		"lock on another table":         {ran(ms), ago(time.Hour), gateway.Standing{TableLock: true}, "table lock"},
		"table lock, younger DDL":       {contest: with(ran(2*ms), table), remote: ago(ms) - mtm.HeadStart, want: "table lock"},
		"table lock, older DDL":         {contest: with(ran(ms), table), remote: ago(2*ms) - mtm.HeadStart, want: "loses"},
		"hidden advisory lock":          {contest: with(ran(ms), advisory), remote: now, want: "loses"},
		"session's advisory lock":       {with(ran(ms), advisory), now, gateway.Standing{KeepsAdvisoryLocks: true}, "advisory lock"},
		"ungranted advisory lock":       {with(ran(ms), advisory), now, gateway.Standing{KeepsAdvisoryLocks: true, Ungranted: time.Now()}, "waits"},
		"idle, with an advisory lock":   {contest: apply.Contest{Advisory: true}, remote: now, want: "advisory lock"},
	} {
		verdict := func(title api.RowTitle) string {
			r := rules{node: 1, now: now, longAfter: 100 * ms, title: func(int32, mtm.GID, time.Time) api.RowTitle { return title }}
			switch v := r.judge(c.contest, c.remote, c.holder); {
			case v.Wait:
				return "waits"
			case v.Refuse != nil:
				return v.Refuse.Detail
			}
			return "loses"
		}
		require.Contains(t, verdict(api.RowsEntitled), c.want, name)
		if wins := c.want != "loses" && c.want != "waits"; wins && !c.contest.Advisory {
			require.Equal(t, "waits", verdict(api.RowsUndecided), name)
			require.Equal(t, "loses", verdict(api.RowsIntruding), name)
		}
	}
}
