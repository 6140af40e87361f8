package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestLinksNoPartOfANode: these would double the program, and with it the memory that Linux may count.
func TestLinksNoPartOfANode(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	require.NoError(t, err)
	linked := strings.Fields(string(out))
	require.Contains(t, linked, "mtm/referee")
	for _, large := range []string{"mtm/logrep", "mtm/sql/gateway", "mtm/sql/schema", "github.com/pganalyze/pg_query_go/v6"} {
		require.NotContains(t, linked, large)
	}
}
