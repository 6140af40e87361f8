package adminserver

import (
	"encoding/base64"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyQueriesAreCompared(t *testing.T) {
	j := startJobs(t)
	argue := func(text string) {
		_, failure, _ := j.answer(asker(1, "n"+base64.StdEncoding.EncodeToString([]byte(text))))
		require.Nil(t, failure)
	}
	for text, code := range map[string]string{
		`nonsense`: "22023", `{"query": "DELETE FROM t"}`: "42601", `{"query": "SELECT 1; SELECT 2"}`: "42601", `{"query": ""}`: "42601",
		`{"query": "WITH x AS (DELETE FROM t RETURNING 1) SELECT * FROM x"}`: "42601",
	} {
		argue(text)
		_, failure, _ := j.answer(asker(1, "q"))
		require.NotNil(t, failure, text)
		require.Equal(t, code, failure.Code, text)
	}
}
