package payload

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/pgoutput"
)

// ofMessages makes a payload of messages whose first letter is their kind.
func ofMessages(t *testing.T, aborted []uint32, messages ...string) mtm.Payload {
	w := NewWriter(nil, 1<<20)
	for _, m := range messages {
		require.NoError(t, w.Frame(7, m[0], []byte(m[1:])))
	}
	p, err := w.Finish(aborted, 0)
	require.NoError(t, err)
	return p
}

func footprintMessage(content string) string {
	return string(pgoutput.Append(nil, &pgoutput.Logical{Transactional: true, Prefix: mtm.FootprintPrefix, Content: []byte(content)}, false, 0))
}

func TestOnlySmallRowChangesAreJoinable(t *testing.T) {
	require.True(t, Joiner{}.Joinable(ofMessages(t, nil, "Rt", "Ia", "Ub", "Dc", footprintMessage(`{"rows": [{"name": "t"}]}`))))
	for name, p := range map[string]mtm.Payload{
		"message":      ofMessages(t, nil, "Rt", "Ia", "Mx"),
		"reads":        ofMessages(t, nil, "Rt", "Ia", footprintMessage(`{"rows": [{"name": "t"}], "access": {}}`)),
		"truncate":     ofMessages(t, nil, "Rt", "Tt"),
		"rolled back":  ofMessages(t, []uint32{7}, "Rt", "Ia"),
		"large":        ofMessages(t, nil, "Rt", "I"+strings.Repeat("x", joinBytes)),
		"spilled":      {Spill: "file", Size: 100},
		"not complete": {Data: ofMessages(t, nil, "Rt", "Ia").Data[:12]},
	} {
		require.False(t, Joiner{}.Joinable(p), name)
	}
}

func TestJoinKeepsAllFramesInOrder(t *testing.T) {
	p := Joiner{}.Join([]mtm.Payload{ofMessages(t, nil, "Rt", "Ia"), ofMessages(t, nil), ofMessages(t, nil, "Ru", "Db", "Uc")})
	require.Equal(t, ofMessages(t, nil, "Rt", "Ia", "Ru", "Db", "Uc"), p)
	r, err := Open(p, nil)
	require.NoError(t, err)
	for range 5 {
		_, err = r.Next()
		require.NoError(t, err)
	}
	_, err = r.Next()
	require.ErrorIs(t, err, io.EOF)
}
