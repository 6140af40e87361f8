package admin

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/initcopy"
)

// copier is a member that implements Operator.
type copier struct {
	Caller
	answer CopyAnswer
	err    error
	asked  CopyRequest
}

func (c *copier) PrecheckCopy(_ context.Context, req CopyRequest) (CopyAnswer, error) {
	c.asked = req
	return c.answer, c.err
}

func TestPrecheckOfTheCopy(t *testing.T) {
	old, nodes, _, fresh := threeAndOne()
	needs := initcopy.Needs{Extensions: []string{"postgis"}}
	donors := make([]*copier, len(nodes))
	for i := range nodes {
		donors[i] = &copier{Caller: nodes[i].Admin, answer: CopyAnswer{Needs: needs}}
		nodes[i].Admin = donors[i]
	}
	target := &copier{Caller: fresh.Admin}
	fresh.Admin = target
	check := func(donor int) error {
		_, err := PrecheckAddWith(t.Context(), fresh, nodes, AddOptions{Donor: donor})
		return err
	}
	require.NoError(t, check(0))
	require.Equal(t, needs, target.asked.Needs)
	require.ErrorIs(t, check(9), ErrPrecheck)

	target.answer.Checks = []Check{{Name: "copy_logins"}}
	require.ErrorIs(t, check(0), ErrPrecheck)
	target.err = errors.New("an older mtmd has no such method")
	require.NoError(t, check(0))

	donors[0].answer.Checks = []Check{{Name: CheckPgDump}}
	old[1].status = `{"node_id": 2, "status": "catchup"}`
	require.NoError(t, check(0))
	require.NoError(t, check(3))
	require.ErrorIs(t, check(1), ErrPrecheck)
	require.ErrorIs(t, check(2), ErrPrecheck)
	donors[2].answer.Checks = []Check{{Name: CheckPgDump}}
	require.ErrorIs(t, check(0), ErrPrecheck)
}
