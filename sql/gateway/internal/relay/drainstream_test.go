package relay

import (
	"bytes"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/sql/gateway/internal/wire"
)

// recordedConn keeps what is written to it.
type recordedConn struct {
	net.Conn
	bytes bytes.Buffer
}

func (c *recordedConn) Write(b []byte) (int, error)    { return c.bytes.Write(b) }
func (*recordedConn) SetReadDeadline(time.Time) error  { return nil }
func (*recordedConn) SetWriteDeadline(time.Time) error { return nil }

// In a script, a letter is a message of the client, and a digit a ReadyForQuery: 0 outside of a block, 1 in one. Only its last step may
// end the session.
func TestARelayedSessionEndsBetweenTransactions(t *testing.T) {
	for name, script := range map[string]string{
		"a statement":                  "Q0",
		"a block":                      "Q1Q1Q0",
		"a pipeline":                   "PBESPBES00",
		"a batch without its Sync yet": "QPBEH0S0",
		"COPY by a Query":              "Qddc0",
		"COPY with an ignored Sync":    "PBESddcS0",
	} {
		conn := &recordedConn{}
		w := &Client{Conn: conn, draining: func() bool { return true }, status: 'I'}
		for _, step := range []byte(script) {
			require.False(t, w.ended, name)
			if step > '1' {
				for _, b := range wire.End(append([]byte{step, 0, 0, 0, 0}, "Z body"...), 1) {
					require.True(t, w.admit([]byte{b}), name)
					w.EndIfIdle()
				}
				continue
			}
			for _, b := range wire.AppendReady(nil, "IT"[step-'0']) {
				_, err := w.Write([]byte{b})
				require.NoError(t, err)
			}
		}
		require.True(t, bytes.HasSuffix(conn.bytes.Bytes(), wire.AppendError(wire.AppendReady(nil, 'I'), 'E', "FATAL", ErrDrained)), name)
		require.False(t, w.admit(wire.AppendQuery(nil, "too late")), name)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(wire.AppendReady(wire.AppendQuery(nil, "x"), 'I'), uint(3))
	f.Fuzz(func(t *testing.T, stream []byte, at uint) {
		var whole, pieces frames
		var want, got []byte
		at %= uint(len(stream) + 1)
		whole.scan(stream, func(typ, last byte) { want = append(want, typ, last) })
		for _, piece := range [][]byte{stream[:at], stream[at:]} {
			pieces.scan(piece, func(typ, last byte) { got = append(got, typ, last) })
		}
		require.Equal(t, want, got)
	})
}
