package proto

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestQuotedRowsTravelApart(t *testing.T) {
	for _, e := range []*mtm.Error{
		{Code: "23505", Detail: "node 2", Rows: &mtm.QuotedRows{Schema: "s", Table: "t", Text: "secret"}},
		{Code: "23505", Detail: "node 2"},
		{Code: "42P01", Detail: "node 2"},
	} {
		sent := encodeError(e)
		require.Equal(t, "node 2", sent.Detail)
		got, err := decodeError(sent)
		require.NoError(t, err)
		require.Equal(t, e, got)
	}
}
