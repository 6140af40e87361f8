package uninstall

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

func TestMissingCommits(t *testing.T) {
	inv := schema.Inventory{Installed: true, NodeID: 2, Configured: []int{1, 2, 3}}
	require.Contains(t, missingCommits(inv), "no record of whether node 2 was online", "an older mtmd tells nothing")
	inv.Coverage.AtTarget = schema.WasOnline
	require.Empty(t, missingCommits(inv))

	inv.Coverage.AtTarget = schema.WasAway
	require.NotContains(t, missingCommits(inv), "are whole")
	noon := time.Date(2030, 5, 4, 14, 0, 0, 0, time.FixedZone("", 2*60*60))
	for hour := range namedPeriods + 2 {
		from := noon.Add(time.Duration(hour) * time.Hour)
		inv.Coverage.Online = append(inv.Coverage.Online, schema.Period{From: from, Until: from.Add(time.Minute)}, schema.Period{From: from, Until: from})
	}
	problem := missingCommits(inv)
	require.Contains(t, problem, "; 2030-05-04 18:00:00.100+00 to 2030-05-04 18:00:59.900+00. Restore again")
	require.Equal(t, namedPeriods, strings.Count(problem, "+00 to "))

	inv.Configured = []int{2}
	require.Empty(t, missingCommits(inv), "nobody else has committed")
}
