package capture

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep"
	"mtm/logrep/internal/pgtest"
)

// A transaction that is prepared between two runs could keep the second run from logging in, as the creation of a login trigger does.
func TestAFollowerThatIsStoppingIsNotConnected(t *testing.T) {
	f := NewCapture(logrep.Config{}, pgtest.NewSink()).Follower(1, pgtest.NewSink())
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	needless := func() bool { return false }

	f.Follow()
	f.walsender.Store(4711)
	require.NoError(t, f.Connected(ended, needless))
	f.Follow()
	require.Error(t, f.Connected(ended, needless))
}
