package pgpool

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestOnlyTerminateWaitsForItsTurn: what ends a PostgreSQL process comes in turn, and nothing else waits.
func TestOnlyTerminateWaitsForItsTurn(t *testing.T) {
	near, far := net.Pipe()
	defer far.Close()
	turns := 0
	dial := InTurn(func(context.Context, string, string) (net.Conn, error) { return near, nil }, func() { turns++ })
	conn, err := dial(t.Context(), "", "")
	require.NoError(t, err)
	defer conn.Close()
	go func() { _, _ = far.Read(make([]byte, 64)); _, _ = far.Read(make([]byte, 64)) }()
	_, err = conn.Write([]byte("Q\x00\x00\x00\x05\x00"))
	require.NoError(t, err)
	require.Zero(t, turns)
	_, err = conn.Write([]byte("X\x00\x00\x00\x04"))
	require.NoError(t, err)
	require.Equal(t, 1, turns)
}
