package reporting

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/backups"
	"mtm/admin/overview"
)

func TestWarningsOfBackups(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	codes := func() (all []overview.Code) {
		for _, w := range backupProblems(dir, now) {
			all = append(all, w.Code)
		}
		return all
	}
	require.Empty(t, codes(), "a node that is not backed up")
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		every, age time.Duration
		failed     bool
		want       []overview.Code
	}{
		"one is running":           {day, day + time.Hour, false, nil},
		"longer than its interval": {time.Minute, time.Hour, false, nil},
		"failed":                   {day, day, true, []overview.Code{"backup_failed"}},
		"hung":                     {day, 2*day + time.Second, false, []overview.Code{"backup_old"}},
		"failing for long":         {time.Minute, 2 * time.Hour, true, []overview.Code{"backup_failed", "backup_old"}},
	} {
		require.NoError(t, backups.State{Every: c.every, Since: now.Add(-c.age), Failed: c.failed}.Write(dir))
		require.Equal(t, c.want, codes(), name)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, backups.File), []byte("{"), 0o600))
	require.Equal(t, []overview.Code{"backup_failed"}, codes())
}
