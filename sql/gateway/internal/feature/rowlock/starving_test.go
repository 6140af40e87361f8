package rowlock

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// others is the other nodes, which let any statement go first.
type others struct{ api.RowPeers }

func (others) GoFirst(ctx context.Context, _ int32, _ mtm.LockedRow) { <-ctx.Done() }

func rowNumber(n int) mtm.LockedRow { return mtm.LockedRow{Key: mtm.LockKey{Row: mtm.RowID(n)}} }

func TestOnlyAStarvingStatementGoesFirst(t *testing.T) {
	for name, c := range map[string]struct {
		losing       time.Duration
		waits, stays bool // stays: the rows of earlier runs are still held, or are still among its own
		want         bool
	}{
		"it skips the head of a queue":     {losing: time.Hour, want: true},
		"it waits for the head of a queue": {losing: time.Hour, waits: true, want: true},
		"it has only just begun to lose":   {losing: -time.Hour, waits: true},
		"it learns which rows are held":    {losing: time.Hour, stays: true},
		"it gets one row after another":    {losing: time.Hour, waits: true, stays: true},
	} {
		h := starvation{}
		var rows []mtm.LockedRow
		held := map[mtm.LockedRow]bool{}
		for n := 1; n <= 2*starvingRuns; n++ {
			if !c.stays {
				rows, held = nil, map[mtm.LockedRow]bool{}
			}
			denied := rowNumber(n)
			rows, held[denied] = append(rows, denied), true
			h.note(rows, denied, c.waits)
			if h.count(); c.waits {
				h.waited = &denied
			} else {
				h.skips([]mtm.LockedRow{denied}, held)
			}
		}
		h.since = time.Now().Add(-c.losing)
		require.Nil(t, h.goFirst(others{}, 1), name)
		require.Equal(t, c.want, h.leads(), name)
		if h.end(); c.want {
			require.Equal(t, api.MaxPrecedence, h.lead, name)
			require.True(t, mtm.SafeToRetry(h.goFirst(others{}, 1)), "%s: the longest lead was in vain", name)
		}
	}
}
