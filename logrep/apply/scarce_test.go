package apply

import (
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
)

// fullServer refuses every login as a PostgreSQL at max_connections does.
func fullServer(t *testing.T) (dsn string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); serving.Wait() })
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			b := pgproto3.NewBackend(conn, conn)
			_, _ = b.ReceiveStartupMessage()
			b.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: codeTooManyConnections})
			_, _ = b.Flush(), conn.Close()
		}
	})
	return "postgres://mtm@" + l.Addr().String() + "/postgres?sslmode=disable"
}

func TestWithoutAConnectionAnotherDatabaseGetsAWorkerOfTheHome(t *testing.T) {
	a := NewApplier(logrep.Config{DSN: fullServer(t), HotWorkers: 8}, discard{})
	a.Begin(nil)
	first, second := &applyWorker{pid: 1}, &applyWorker{pid: 2}
	a.running[first], a.running[second] = &applyJob{}, &applyJob{}
	a.workers, a.in[mtm.HomeDatabase] = 3, 3
	a.Apply(mtm.GID{Origin: 2, Gen: 1, Seq: 1}, 0, mtm.Payload{Database: 7})

	require.NoError(t, a.work(t.Context(), &applyWorker{}))
	require.Len(t, a.queue, 1, "it is not refused")
	require.Negative(t, a.understaffed(), "no further worker is tried")
	delete(a.running, first)
	require.Nil(t, a.next(t.Context(), first), "its connection is left to the finisher")
	delete(a.running, second)
	require.EqualValues(t, 7, a.next(t.Context(), second).Payload.Database)

	a.retire()
	require.True(t, a.hasRoom(mtm.HomeDatabase))
}
