package lifecycle

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/logrep/initcopy"
)

// copier is the Operator of a member.
type copier struct {
	answer admin.CopyAnswer
	err    error
	asked  admin.CopyRequest
}

func (c *copier) PrecheckCopy(_ context.Context, req admin.CopyRequest) (admin.CopyAnswer, error) {
	c.asked = req
	return c.answer, c.err
}

func TestPrecheckOfTheCopy(t *testing.T) {
	old, nodes, joining, fresh := threeAndOne()
	needs := initcopy.Needs{Extensions: []string{"postgis"}}
	donors := make([]*copier, len(nodes))
	for i := range nodes {
		donors[i] = &old[i].copier
		donors[i].answer.Needs = needs
	}
	target := &joining.copier
	check := func(donor int) error {
		_, err := PrecheckAddWith(t.Context(), fresh, nodes, AddOptions{Donor: donor})
		return err
	}
	require.NoError(t, check(0))
	require.Equal(t, needs, target.asked.Needs)
	require.ErrorIs(t, check(9), admin.ErrPrecheck)

	target.answer.Checks = []admin.Check{{Name: "copy_logins"}}
	require.ErrorIs(t, check(0), admin.ErrPrecheck)
	target.err = errors.New("it cannot tell")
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

func TestACheckThatFailsGivesAWarning(t *testing.T) {
	failing := &member{copier: copier{err: errors.New("it cannot tell")}}
	checks := askCopy(t.Context(), admin.Node{Admin: failing.conn()}, admin.CopyRequest{NewNode: 4}).Checks
	require.Len(t, checks, 1)
	require.False(t, checks[0].OK)
	require.False(t, checks[0].Fatal())
	require.Contains(t, checks[0].Detail, "it cannot tell")
}
