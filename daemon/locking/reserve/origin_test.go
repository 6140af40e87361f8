package reserve

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"mtm/proto/mtmpb"
)

// busyPeer never gets the lock.
type busyPeer struct {
	mtmpb.UnimplementedReservationsServer
	waiting func()
}

func (p busyPeer) Lock(ctx context.Context, _ *mtmpb.ReserveRequest) (*mtmpb.ReserveResponse, error) {
	p.waiting()
	<-ctx.Done()
	return &mtmpb.ReserveResponse{}, nil
}

// overdue is a context whose deadline has passed, and whose timer has not yet fired.
type overdue struct{ context.Context }

func (overdue) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestLockTimeoutIsNotTakenForAFailedPeer(t *testing.T) {
	ctx, timerFires := context.WithCancel(t.Context())
	defer timerFires()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	peer := grpc.NewServer()
	mtmpb.RegisterReservationsServer(peer, busyPeer{waiting: timerFires})
	go func() { _ = peer.Serve(listener) }()
	defer peer.Stop()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()

	r := &reservation{svc: New(Config{Log: slog.New(slog.DiscardHandler)})}
	h := &hold{client: mtmpb.NewReservationsClient(conn)}
	require.NoError(t, r.lockOn(overdue{ctx}, &link{node: 2}, h, &mtmpb.ReserveRequest{}))
	require.Error(t, ctx.Err(), "the wait ended before its context, so the statement would run without the lock")
	require.NotNil(t, h.client, "the locks of earlier steps were given up")
}
