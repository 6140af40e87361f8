package lifecycle

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/cluster/admin"
	"mtm/logrep/initcopy"
)

// copier is a member that implements Operator.
type copier struct {
	admin.Caller
	answer admin.CopyAnswer
	err    error
	asked  admin.CopyRequest
}

func (c *copier) PrecheckCopy(_ context.Context, req admin.CopyRequest) (admin.CopyAnswer, error) {
	c.asked = req
	return c.answer, c.err
}

func TestPrecheckOfTheCopy(t *testing.T) {
	old, nodes, _, fresh := threeAndOne()
	needs := initcopy.Needs{Extensions: []string{"postgis"}}
	donors := make([]*copier, len(nodes))
	for i := range nodes {
		donors[i] = &copier{Caller: nodes[i].Admin, answer: admin.CopyAnswer{Needs: needs}}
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
	require.ErrorIs(t, check(9), admin.ErrPrecheck)

	target.answer.Checks = []admin.Check{{Name: "copy_logins"}}
	require.ErrorIs(t, check(0), admin.ErrPrecheck)
	target.err = errors.New("an older mtmd has no such method")
	require.NoError(t, check(0))

	donors[0].answer.Checks = []admin.Check{{Name: admin.CheckPgDump}}
	old[1].status = `{"node_id": 2, "status": "catchup"}`
	require.NoError(t, check(0))
	require.NoError(t, check(3))
	require.ErrorIs(t, check(1), admin.ErrPrecheck)
	require.ErrorIs(t, check(2), admin.ErrPrecheck)
	donors[2].answer.Checks = []admin.Check{{Name: admin.CheckPgDump}}
	require.ErrorIs(t, check(0), admin.ErrPrecheck)
}

func TestOlderDaemonGivesAWarning(t *testing.T) {
	checks := askCopy(t.Context(), admin.Node{Admin: &copier{err: errors.New("its version differs")}}, admin.CopyRequest{NewNode: 4}).Checks
	require.Len(t, checks, 1)
	require.False(t, checks[0].OK)
	require.False(t, checks[0].Fatal())
	require.Contains(t, checks[0].Detail, "its version differs")
}
