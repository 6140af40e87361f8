package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPageHasOneRun(t *testing.T) {
	const page = "a\n<!-- bench: Run -->\nold\n<!-- end -->\nb\n<!-- bench: Goals -->\n<!-- end -->\n"
	got, err := fillPage(page, "machine\n\n### Other\n\nleft out\n\n### Goals\n\n| $1 |\n| a load | "+withoutTurnsName+" | 7 |\n")
	require.NoError(t, err)
	require.Equal(t, "a\n<!-- bench: Run -->\nmachine\n<!-- end -->\nb\n<!-- bench: Goals -->\n| $1 |\n<!-- end -->\n", got)
	_, err = fillPage(page, "machine\n")
	require.ErrorContains(t, err, `no section "Goals"`)
}
