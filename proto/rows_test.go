package proto

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/proto/mtmpb"
)

func TestQuotedRowsTravelApart(t *testing.T) {
	for _, e := range []*mtm.Error{
		{Code: "23505", Detail: "node 2", Rows: &mtm.QuotedRows{Schema: "s", Table: "t", Text: "secret"}},
		{Code: "23505", Detail: "node 2"},
		{Code: "42P01", Detail: "node 2"},
	} {
		sent := encodeError(e)
		require.Equal(t, "node 2", sent.Detail, "an older release shows it")
		got, err := decodeError(sent)
		require.NoError(t, err)
		require.Equal(t, e, got)
	}
	older, err := decodeError(&mtmpb.Error{Code: "23505", Detail: `node 2, table "s"."t": secret`})
	require.NoError(t, err)
	require.Equal(t, &mtm.Error{Code: "23505", Rows: &mtm.QuotedRows{Text: `node 2, table "s"."t": secret`}}, older)
}
