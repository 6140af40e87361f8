package container

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/backups"
)

func TestAStanzaEndsWhereTheWALHasAGap(t *testing.T) {
	c := &Config{data: t.TempDir(), cluster: "My/Shop", self: admin.Node{ID: 2}, backup: backupConfig{archives: true}}
	require.NoError(t, os.Mkdir(c.stateDir(), 0o700))
	a, err := c.openArchive()
	require.NoError(t, err)
	require.Regexp(t, `^my-shop-node2-\d{8}-\d{6}$`, a.stanza)

	require.NoError(t, os.WriteFile(filepath.Join(c.data, stanzaMark), []byte("earlier\n"), 0o600))
	a, err = c.openArchive()
	require.NoError(t, err)
	require.Equal(t, "earlier", a.stanza, "a restart continues the stanza")

	c.backup.archives = false
	a, err = c.openArchive()
	require.NoError(t, err)
	require.Empty(t, a.serverOptions())
	require.ErrorContains(t, BackUp(t.Context(), c.data, nil), "MTM_BACKUP_NODES")

	c.backup.archives = true
	a, err = c.openArchive()
	require.NoError(t, err)
	require.NotEqual(t, "earlier", a.stanza)
}

func TestMtmdLearnsOfAFailedBackup(t *testing.T) {
	programs := t.TempDir()
	for name, status := range map[string]string{"pg_isready": "0", "pgbackrest": "1"} {
		require.NoError(t, os.WriteFile(filepath.Join(programs, name), []byte("#!/bin/sh\nexit "+status+"\n"), 0o700))
	}
	t.Setenv("PATH", programs)
	c := &Config{data: t.TempDir(), backup: backupConfig{archives: true}}
	require.NoError(t, os.Mkdir(c.stateDir(), 0o700))
	a, err := c.openArchive()
	require.NoError(t, err)
	since := time.Unix(100, 0)
	require.NoError(t, backups.State{Stanza: a.stanza, Since: since}.Write(c.dataDir()))

	ctx, cancel := context.WithCancel(t.Context())
	var keeper sync.WaitGroup
	keeper.Go(func() { a.keepBackups(ctx, time.Hour, slog.New(slog.DiscardHandler)) })
	defer keeper.Wait()
	defer cancel()
	var state *backups.State
	require.Eventually(t, func() bool {
		state, _ = backups.Read(c.dataDir())
		return state != nil && state.Failed
	}, time.Minute, 10*time.Millisecond)
	require.Equal(t, time.Hour, state.Every)
	require.True(t, state.Since.Equal(since), "a restart does not make the last backup younger")

	require.NoError(t, c.endStanza())
	require.NoFileExists(t, filepath.Join(c.dataDir(), backups.File))
}

func TestBackupsMustOutliveTheContainer(t *testing.T) {
	a, repository := &archive{stanza: "one"}, volumeWith(t, "backup/one/backup.info")
	require.ErrorContains(t, a.checkRepository(repository, mountPoints{"/"}), "would be lost with the container")
	require.NoError(t, a.checkRepository(repository, mountPoints{"/", repository}))
	require.NoError(t, a.checkRepository(t.TempDir(), mountPoints{"/"}), "the stanza is in an object store")
}

func TestOnlyAFullBackupPostponesTheNext(t *testing.T) {
	last, err := lastFullBackup([]byte(`[{"backup": [{"type": "full", "timestamp": {"start": 1, "stop": 100}},
		{"type": "full", "timestamp": {"start": 101, "stop": 200}}, {"type": "incr", "timestamp": {"start": 201, "stop": 300}}]}]`))
	require.NoError(t, err)
	require.Equal(t, time.Unix(200, 0), last)
	last, err = lastFullBackup([]byte(`[{"backup": []}]`))
	require.NoError(t, err)
	require.Equal(t, time.Unix(0, 0), last)
}

func TestPostgresKeepsTheVariablesOfPgBackRest(t *testing.T) {
	require.Equal(t, []string{"PG_MAJOR=15", "PGBACKREST_REPO1_TYPE=s3"},
		withoutClientSettings([]string{"PGHOST=a_b", "PG_MAJOR=15", "PGCONNECT_TIMEOUT=1", "PGBACKREST_REPO1_TYPE=s3"}))
}
