package capture

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/pgoutput"
)

func TestExpectWakesTheWalsender(t *testing.T) {
	c := NewCapture(logrep.Config{DSN: "unused"}, pgtest.NewSink())
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	start := time.Now()
	require.Equal(t, start.Add(time.Second), c.due(start), "nothing expected: the usual interval")
	c.Expect(gid)
	require.LessOrEqual(t, c.due(start).Sub(start), 100*time.Millisecond)
	var waits []time.Duration
	for range 12 { // each update doubles the wait
		due := c.expected[gid].due
		c.postpone(due)
		waits = append(waits, c.expected[gid].due.Sub(due))
	}
	require.Equal(t, 2*expectFirst, waits[0])
	require.Equal(t, expectMax, waits[11])
	c.decoded(gid)
	c.Expect(gid) // came after the fact
	require.Empty(t, c.expected)
	for i := range uint64(3 * recentGIDs) { // memory is bounded
		c.decoded(mtm.GID{Origin: 1, Gen: 1, Seq: i})
	}
	require.Len(t, c.recent, recentGIDs)
}

// A slot that is confirmed beyond the acknowledgements forgets transactions that the journal does not have yet.
func TestStatusUpdatesConfirmOnlyWhatIsAcknowledged(t *testing.T) {
	const seen = 900
	for _, confirmed := range []mtm.LSN{0, 500, seen} {
		near, far := net.Pipe()
		conf, err := pgconn.ParseConfig("host=127.0.0.1")
		require.NoError(t, err)
		conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: near, Config: conf})
		require.NoError(t, err)
		conn.Frontend().Send(&pgproto3.Terminate{}) // that buffer belongs to the reader, so this must stay in it
		sent := make(chan error, 1)
		go func() { sent <- sendStatus(conn, seen, confirmed) }()
		msg, err := pgproto3.NewBackend(far, io.Discard).Receive()
		require.NoError(t, errors.Join(err, near.Close(), far.Close()))
		require.IsType(t, &pgproto3.CopyData{}, msg)
		require.NoError(t, <-sent)

		var update struct {
			Kind                byte
			Write, Flush, Apply mtm.LSN
			Time                int64
			ReplyRequested      bool
		}
		_, err = binary.Decode(msg.(*pgproto3.CopyData).Data, binary.BigEndian, &update)
		require.NoError(t, err)
		require.Equal(t, confirmed, update.Flush)
		require.Equal(t, confirmed, update.Apply)
		require.True(t, update.ReplyRequested)
		require.EqualValues(t, seen, update.Write)
		require.WithinDuration(t, time.Now(), time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(update.Time)*time.Microsecond), time.Hour)
	}
}

func TestMalformedStreamMessagesAreErrors(t *testing.T) {
	for _, data := range []string{"", "w", "k", "x"} {
		require.ErrorIs(t, new(captureStream).copyData(t.Context(), []byte(data)), pgoutput.ErrMalformed, "%q", data)
	}
}

func TestTheSlotKeepsATransactionThatWaitsForItsKeys(t *testing.T) {
	c := NewCapture(logrep.Config{DSN: "unused"}, pgtest.NewSink())
	c.others.passed(1000)
	s := &captureStream{Capture: c, unread: make(chan unreadTxn, 1)}
	s.readKeysLater(unreadTxn{gid: mtm.GID{Origin: 1, Gen: 1, Seq: 1}, lsn: 200}, 100)
	s.taken(mtm.GID{Origin: 1, Gen: 1, Seq: 2}, 300)
	c.Ack(300)
	_, confirmed := c.positions()
	require.Equal(t, mtm.LSN(100), confirmed)
}
