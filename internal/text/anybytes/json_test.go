package anybytes_test

import (
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"mtm/internal/text/anybytes"
)

type embedded struct{ Name string }

type document struct {
	embedded
	Rows   [][]*string
	ByName map[string]any
	Pair   [2]string
	Binary []byte
	Raw    json.RawMessage
}

func documentOf(text string) document {
	raw, _ := anybytes.Marshal(text)
	return document{embedded{text}, [][]*string{{&text, nil}, {}}, map[string]any{text: []any{text}}, [2]string{"é", text}, []byte(text + "\xff"), raw}
}

func FuzzRoundTrip(f *testing.F) {
	for _, text := range []string{"", "café", "caf\xe9", "\xc3", "\xff\ufffd\\ufffd", "\U0010FFE9\xe9", "\U0010FFE9", "\u2028\\u2028\x80", "\xed\xa0\x80\"<"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		sent := documentOf(text)
		data, err := anybytes.Marshal(sent)
		require.NoError(t, err)
		require.Equal(t, documentOf(text), sent, "the value is left alone")
		require.Equal(t, utf8.ValidString(text), utf8.Valid(data))
		var got document
		require.NoError(t, anybytes.Unmarshal(data, &got))
		require.Equal(t, sent, got)
	})
}

func TestBytesAreWrittenAsPostgreSQLDoes(t *testing.T) {
	data, err := anybytes.Marshal([]string{"caf\xe9", "\u2028"})
	require.NoError(t, err)
	require.Equal(t, "[\"caf\xe9\",\"\u2028\"]", string(data))
}
