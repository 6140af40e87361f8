package admin

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"mtm/logrep/initcopy"
)

// copier is an Operator with a fixed answer.
type copier struct {
	answer CopyAnswer
	asked  CopyRequest
}

func (c *copier) PrecheckCopy(_ context.Context, req CopyRequest) (CopyAnswer, error) {
	c.asked = req
	return c.answer, nil
}

// dialOperator serves node on loopback; nil is an mtmd without the service Operator.
func dialOperator(t *testing.T, node Operator) *Conn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer()
	if node != nil {
		RegisterOperator(server, node)
	}
	done := make(chan error, 1)
	go func() { done <- server.Serve(l) }()
	t.Cleanup(func() { server.Stop(); require.NoError(t, <-done) })
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return &Conn{peer: l.Addr().String(), conn: conn}
}

func TestPrecheckCopyOverGRPC(t *testing.T) {
	node := &copier{answer: CopyAnswer{
		Needs: initcopy.Needs{Extensions: []string{"postgis"}, Collations: []string{"de_DE"}},
		Checks: []Check{
			{Name: "met", OK: true, Severity: "fatal"}, {Name: "unmet", Severity: "fatal", Detail: "why", Fix: "how"}, {Name: "optional", Severity: "warning"},
		},
	}}
	conn := dialOperator(t, node)
	req := CopyRequest{NewNode: 4, Peer: "db4:7433", Needs: initcopy.Needs{Extensions: []string{"hstore"}, Collations: []string{"sv_SE"}}}
	answer, err := conn.PrecheckCopy(t.Context(), req)
	require.NoError(t, err)
	require.Equal(t, node.answer, answer)
	require.Equal(t, req, node.asked)

	_, err = conn.PrecheckCopy(t.Context(), CopyRequest{NewNode: 260})
	require.ErrorContains(t, err, "must be 1 to 16")
}

func TestPrecheckCopyReportsTextThatIsNotUTF8(t *testing.T) {
	conn := dialOperator(t, &copier{answer: CopyAnswer{Needs: initcopy.Needs{Collations: []string{"bokm\xe5l"}}, Checks: []Check{{Detail: "caf\xe9"}}}})
	answer, err := conn.PrecheckCopy(t.Context(), CopyRequest{NewNode: 4})
	require.NoError(t, err)
	require.True(t, answer.Checks[0].Fatal())
	require.Equal(t, "caf\uFFFD", answer.Checks[0].Detail)
}

func TestPrecheckCopyTellsOfAnOlderDaemon(t *testing.T) {
	_, err := dialOperator(t, nil).PrecheckCopy(t.Context(), CopyRequest{NewNode: 4})
	require.ErrorIs(t, err, ErrTooOld)
	require.ErrorContains(t, err, "stop mtmd on all nodes")
}
