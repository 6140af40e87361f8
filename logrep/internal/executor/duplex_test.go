package executor

import (
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// slowSocket takes a second of the test's fake clock for each write, and counts its reads.
type slowSocket struct{ reads atomic.Int32 }

func (s *slowSocket) Write(b []byte) (int, error) {
	<-time.After(time.Second)
	return len(b), nil
}

func (s *slowSocket) Read([]byte) (int, error) {
	s.reads.Add(1)
	return 0, io.EOF
}

// A read during one of pgconn's own writes would keep its background reader from starting, and pgconn waits for that without a bound.
func TestOnlyAFlushReadsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket := &slowSocket{}
		d := newDuplex(socket, socket, nil)
		fe := d.frontend()
		fe.SendSync(&pgproto3.Sync{})
		require.NoError(t, fe.Flush())
		require.Zero(t, socket.reads.Load())
		fe.SendSync(&pgproto3.Sync{})
		require.NoError(t, d.flush(fe))
		require.EqualValues(t, 1, socket.reads.Load())
	})
}
