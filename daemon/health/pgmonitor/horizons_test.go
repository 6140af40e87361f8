package pgmonitor

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHorizonsWarnInTime(t *testing.T) {
	const mib = 1 << 20
	for want, h := range map[string]horizons{
		"":                        {PreparedFor: time.Minute, Kept: 1024 * mib, KeepLimit: -mib, SlotAge: 1e6, DatabaseAge: 2e8, UnarchivedFor: time.Minute},
		"warning archive_behind":  {UnarchivedFor: 6 * time.Minute},
		"critical archive_behind": {UnarchivedFor: time.Hour},
		"warning old_prepared":    {PreparedFor: time.Hour},
		"warning wal_held":        {Kept: 5000 * mib, KeepLimit: -mib, WALSize: 1024 * mib},
		"critical wal_held":       {Kept: 60 * mib, KeepLimit: 64 * mib},
		"warning vacuum_held":     {SlotAge: 2e8},
		"warning wraparound":      {DatabaseAge: 12e8},
		"critical wraparound":     {DatabaseAge: 19e8},
	} {
		got := ""
		for _, w := range h.warnings() {
			got += string(w.Severity) + " " + string(w.Code)
		}
		require.Equal(t, want, got)
	}
}

func TestNobodyIsToldToEndATransactionInDoubt(t *testing.T) {
	hint := func(gid string) string { return horizons{Prepared: gid, PreparedFor: time.Hour}.warnings()[0].Hint }
	require.NotContains(t, hint("mtm-1-2-3"), "PREPARED")
	require.Contains(t, hint("mtm-1-2-3-user"), "COMMIT PREPARED")
}
