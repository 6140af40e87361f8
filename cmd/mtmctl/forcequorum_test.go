package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/operator/runbook"
)

func TestForceQuorumRefusesBadFlags(t *testing.T) {
	certs := t.TempDir()
	for _, args := range [][]string{{"cert", "init", "--dir", certs}, {"cert", "issue", "--dir", certs, "--name", "admin"}} {
		code, _, errOut := mtmctl(t, args...)
		require.Equal(t, exitOK, code, errOut)
	}
	for flags, want := range map[string]string{
		"":                     "which nodes go on",
		"--keep 0":             "1 to 16",
		"--keep 1,x":           "invalid argument",
		"--keep 1,2":           "--keep 2: its address is unknown",
		"--keep 1 2":           "unexpected argument",
		"--keep 1 --timeout 0": "must be above 0",
	} {
		code, _, errOut := mtmctl(t, append([]string{"force-quorum", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, strings.Fields(flags)...)...)
		require.Equal(t, exitUsage, code, flags)
		require.Contains(t, errOut, want)
	}
}

func TestForceQuorumNamesARolledBackTransactionThatMayHaveBeenRead(t *testing.T) {
	gen := mtm.Generation{Num: 4, Members: mtm.Nodes(1, 2, 3), Configured: mtm.Nodes(1, 2, 3)}
	kept := []coordinator.Survivor{{
		ID: 1, State: mtm.RecGeneration{Gen: gen, Vote: gen, LastOnline: 4}, Connected: mtm.Nodes(1), Missed: 2,
		Held: []coordinator.HeldTxn{{GID: mtm.GID{Origin: 3, Gen: 4, Seq: 7}, ReadBy: mtm.GID{Origin: 2, Gen: 4, Seq: 9}, Parts: mtm.Parts{First: 6, Mask: 1}}},
	}}
	plan, err := coordinator.PlanForce(kept)
	require.NoError(t, err)
	var text strings.Builder
	newQuorumReport(runbook.QuorumPlan{ForcePlan: plan, Kept: kept}).writePlan(&text)
	require.Regexp(t, `mtm-3-4-7 +roll back .* mtm-2-4-9, which is committed, may have read it; its clients know it as mtm-3-4-6`, text.String())
	require.Contains(t, text.String(), "At least 2 commits")
}
