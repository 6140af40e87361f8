package adminserver

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/channel"
)

func TestOnlyQueriesAreCompared(t *testing.T) {
	svc := New(Config{})
	for text, code := range map[string]string{
		`nonsense`: "22023", `{"query": "DELETE FROM t"}`: "42601", `{"query": "SELECT 1; SELECT 2"}`: "42601", `{"query": ""}`: "42601",
		`{"query": "WITH x AS (DELETE FROM t RETURNING 1) SELECT * FROM x"}`: "42601",
	} {
		_, failure := svc.Answer(t.Context(), channel.Request{Kind: channel.CheckQuery, Argument: json.RawMessage(text)})
		require.NotNil(t, failure, text)
		require.Equal(t, code, failure.Code, text)
	}
}
