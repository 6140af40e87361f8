package scrub

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/health/repair"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/testutil/testsize"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// idleNode is a member of a whole cluster of two. It has stored nothing, and has no database but the home.
type idleNode struct {
	repair.Core
	Databases
}

func (idleNode) Status() *coordinator.Status {
	both := mtm.NodeSet(0).With(1).With(2)
	return &coordinator.Status{Status: mtm.StatusOnline, Online: both, Generation: mtm.Generation{Num: 1, Members: both, Configured: both}}
}

func (idleNode) List(context.Context) ([]schema.Database, error) { return nil, nil }
func (idleNode) Get(string) ([]byte, error)                      { return nil, nil }
func (idleNode) Put(string, []byte) error                        { return nil }

// serve offers the service of s on loopback.
func serve(t *testing.T, s *Scrubber, files cert.Files) (address string) {
	tls, err := cert.ServerConfig(files)
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(tls)))
	s.Register(server)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() { server.Stop(); require.NoError(t, <-served) })
	return l.Addr().String()
}

func TestANodeThatMissedTheEndOfAPassIsToldAgain(t *testing.T) {
	testsize.Long(t)
	dir := t.TempDir()
	require.NoError(t, errors.Join(cert.InitCA(dir, "shop"), cert.Issue(dir, cert.NodeName(1)), cert.Issue(dir, cert.NodeName(2))))
	cfg := Config{NodeID: 2, Core: idleNode{}, Store: idleNode{}, Databases: idleNode{}, Log: slog.New(slog.DiscardHandler)}
	other := New(cfg)
	require.NoError(t, other.load())
	behindAll := &mtmpb.ScrubProgress{Version: 1, Since: 1, Running: true, Began: time.Now().Unix(), Database: uint64(mtm.HomeDatabase) + 1}
	require.NoError(t, other.merge(&mtmpb.ScrubState{Progress: behindAll}))
	address := serve(t, other, cert.In(dir, cert.NodeName(2)))

	var driver *Scrubber
	missed := false
	cfg.NodeID, cfg.Dial = 1, func(id mtm.NodeID) (*admin.Conn, error) {
		if !missed && driver.state().GetProgress().GetEnded() != 0 {
			missed = true
			return nil, errors.New("the node does not answer")
		}
		return admin.Dial(address, int(id), cert.In(dir, cert.NodeName(1)))
	}
	driver = New(cfg)
	ended := make(chan error, 1)
	go func() { ended <- driver.Run(t.Context()) }()
	t.Cleanup(func() {
		require.ErrorIs(t, <-ended, context.Canceled)
		require.True(t, missed)
	})
	require.Eventually(t, func() bool { return other.Describe().State == overview.ScrubIdle }, time.Minute, 50*time.Millisecond)
}
