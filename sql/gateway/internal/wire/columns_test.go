package wire

import (
	"bytes"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// FuzzLastColumn compares the three edits with pgx's encoder, and gives them arbitrary bytes.
func FuzzLastColumn(f *testing.F) {
	f.Add([]byte("value"), uint8(0))
	f.Add([]byte{0, 0, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xfe}, uint8(1))
	f.Add([]byte{}, uint8(3))
	f.Fuzz(func(t *testing.T, data []byte, columns uint8) {
		encode := func(m pgproto3.Message) []byte {
			b, err := m.Encode(nil)
			require.NoError(t, err)
			return b
		}
		n := int(columns)
		values := append(slices.Repeat([][]byte{nil}, n), data)
		row, value, ok := CutLastValue(encode(&pgproto3.DataRow{Values: values}))
		require.True(t, ok && bytes.Equal(data, value))
		require.Equal(t, encode(&pgproto3.DataRow{Values: values[:n]}), row)

		fields := slices.Repeat([]pgproto3.FieldDescription{{Name: []byte("last")}}, n+1)
		description, _ := CutLastField(encode(&pgproto3.RowDescription{Fields: fields}), "last")
		require.Equal(t, encode(&pgproto3.RowDescription{Fields: fields[:n]}), description)
		_, ok = CutLastField(encode(&pgproto3.RowDescription{Fields: fields}), "other")
		require.False(t, ok)

		bind := &pgproto3.Bind{ParameterFormatCodes: []int16{1}, Parameters: values, ResultFormatCodes: slices.Repeat([]int16{1}, n)}
		got := AddResultFormat(append([]byte{'x'}, encode(bind)...), 1)
		if n > 1 {
			bind.ResultFormatCodes = append(bind.ResultFormatCodes, 0)
		}
		require.Equal(t, encode(bind), got[1:])

		garbage := append(make([]byte, headerSize), data...)
		CutLastField(garbage, "last")
		CutLastValue(garbage)
		AddResultFormat(garbage, 0)
	})
}
