package login

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoginsThatDoNotAskLeaveRoom(t *testing.T) {
	now := time.Now()
	unasked := func(r room, after time.Duration) (n int) {
		var s loginBudget
		for s.renew(r, now); s.take(now.Add(after)); {
			n++
		}
		return n
	}
	require.Equal(t, 200, unasked(room{limit: 540, used: 100}, 0))
	require.Zero(t, unasked(room{limit: 540, used: 100}, time.Second), "the count is too old")
	require.Zero(t, unasked(room{limit: 540, used: 499}, 0))
	require.Zero(t, unasked(room{limit: 540, used: 530}, 0))
	require.False(t, new(loginBudget).take(now), "nothing was counted yet")
}
