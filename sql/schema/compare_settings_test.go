package schema

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
)

func TestCompareNamesSettings(t *testing.T) {
	usual := goodFacts(t)
	other, unread := usual, usual
	other.Results, unread.Results = maps.Clone(usual.Results), nil
	other.Results["bytea_output"] = pgconf.Value{Text: "'escape'", Meaning: "1"}
	r := result(t, Compare(map[mtm.NodeID]Facts{1: unread, 2: usual, 3: other}), "same_bytea_output")
	require.Equal(t, "'escape' on node 3; the default on node 2", r.Detail)
	require.Equal(t, Fatal, r.Severity)
}
