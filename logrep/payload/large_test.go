package payload

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzParsePages: what is accepted is exactly the pages that it says.
func FuzzParsePages(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x07\x00\x00\x00\x01\x00\x00\x00\x02ab\x00\x00\x00\x07\x00\x00\x00\x02\x00\x00\x00\x00"))
	f.Add([]byte("\x00\x00\x00\x07\x00\x00\x00\x01\xff\xff\xff\xffab"))
	f.Add([]byte("short"))
	f.Fuzz(func(t *testing.T, body []byte) {
		pages, err := ParsePages(body)
		if err != nil {
			require.ErrorIs(t, err, ErrPayload)
			return
		}
		var again []byte
		for _, p := range pages {
			for _, n := range []uint32{p.OID, p.Number, uint32(p.To - p.From)} {
				again = binary.BigEndian.AppendUint32(again, n)
			}
			again = append(again, body[p.From:p.To]...)
		}
		require.Equal(t, string(body), string(again))
	})
}
