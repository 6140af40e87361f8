package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDryRunsWriteNoFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	run := func(want int, args ...string) string {
		t.Helper()
		code, out, errOut := mtmctl(t, args...)
		require.Equal(t, want, code, errOut)
		return out + errOut
	}
	require.Contains(t, run(exitOK, "cert", "init", "--dir", dir, "--dry-run", "--output", "json"), `"dry_run":true`)
	require.Contains(t, run(exitFailure, "cert", "issue", "--dir", dir, "--node", "1", "--dry-run"), "create the certificate authority first")
	require.Contains(t, run(exitOK, "devcluster", "start", "--dev", dir, "--pg-bin", "/unused", "--dry-run"), "would create and start 3 nodes")
	require.Contains(t, run(exitFailure, "devcluster", "start", "--dev", dir, "--nodes", "17", "--dry-run"), "1 to 16")
	require.NoDirExists(t, dir)

	run(exitOK, "cert", "init", "--dev", dir)
	require.Contains(t, run(exitFailure, "cert", "init", "--dev", dir, "--dry-run"), "exists")
	run(exitOK, "cert", "issue", "--dev", dir, "--node", "1")
	key := filepath.Join(dir, "certs", "node-1.key")
	before, err := os.ReadFile(key)
	require.NoError(t, err)
	require.Contains(t, run(exitOK, "cert", "issue", "--dev", dir, "--node", "1", "--dry-run"), "would replace")
	after, err := os.ReadFile(key)
	require.NoError(t, err)
	require.Equal(t, before, after)
	require.Contains(t, run(exitFailure, "devcluster", "start", "--dir", dir, "--dry-run"), "not empty")
}

func TestDrainRefusesBadArguments(t *testing.T) {
	for want, args := range map[string][]string{
		"the ID of one node": {},
		"1 to 16":            {"17"},
		"must be 0 to":       {"1", "--timeout", "2d"},
		"force undo":         {"1", "--force", "--undo"},
	} {
		code, _, errOut := mtmctl(t, append([]string{"drain"}, args...)...)
		require.Equal(t, exitUsage, code, errOut)
		require.Contains(t, errOut, want)
	}
}
