package runbook

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/sql/schema"
)

func stands(id int, status string, generation uint64, members, configured []int) standing {
	return standing{MemberStatus: lifecycle.MemberStatus{NodeID: id, Status: status, GenNum: generation, Members: members, Configured: configured}, Online: members}
}

func TestReinitNeedsAClusterWithoutTheNode(t *testing.T) {
	all, two := []int{1, 2, 3}, []int{1, 2}
	one, other := stands(1, "online", 5, two, all), stands(2, "online", 5, two, all)
	paused := other
	paused.Paused = true
	const epoch = 1_000_000_000
	for name, c := range map[string]struct {
		says  []standing
		fails []string
	}{
		"the node is excluded": {[]standing{one, other, stands(3, "isolated", 4, all, all)}, nil},
		"it was left out":      {[]standing{stands(1, "online", epoch, []int{1}, []int{1}), stands(3, "isolated", 9, all, all)}, nil},
		"only it is online":    {[]standing{stands(1, "disabled", 4, two, two), stands(3, "online", 5, []int{3}, []int{1, 3})}, []string{"online"}},
		"another one is down":  {[]standing{stands(1, "online", 5, []int{1, 3}, all), stands(3, "online", 5, []int{1, 3}, all)}, []string{"majority"}},
		"a member is silent":   {[]standing{one, {MemberStatus: lifecycle.MemberStatus{Err: admin.ErrNotReachable}}}, []string{"members"}},
		"elections are paused": {[]standing{one, paused}, []string{"elections"}},
		"it survived a forced quorum, and the lost nodes are back": {
			[]standing{one, other, stands(3, "online", epoch, []int{3}, []int{3})}, []string{"same_cluster"},
		},
		"it is cut off in a later generation": {[]standing{one, other, stands(3, "isolated", epoch, []int{3, 4}, []int{3, 4})}, []string{"same_cluster"}},
	} {
		var fails []string
		for _, check := range checkCluster(newestOnline(c.says, 3), c.says, 3) {
			if check.Fatal() {
				fails = append(fails, check.Name)
			}
		}
		require.Equal(t, c.fails, fails, name)
	}
}

func TestOldCopyIsKeptWhileATransactionCountsOnIt(t *testing.T) {
	two := []int{1, 2}
	one, other := stands(1, "online", 6, two, two), stands(2, "online", 6, two, two)
	require.Empty(t, stillNeeded(one, []standing{one, other}, 3))
	require.Contains(t, stillNeeded(one, []standing{one}, 3), "node 2 is not online")
	require.Contains(t, stillNeeded(standing{}, nil, 3), "no other node")
	other.CountsOn = []int{1, 2, 3}
	require.Contains(t, stillNeeded(one, []standing{one, other}, 3), "node 2 has undecided transactions")
	other.CountsOn, other.GenNum = nil, 5
	require.Contains(t, stillNeeded(one, []standing{one, other}, 3), "node 2 is not online in generation 6")
}

func TestReinitWarnsOfOtherTimeZones(t *testing.T) {
	for rules, warns := range map[string]bool{"": false, "cafe": false, "beef": true} {
		checks := compareCopy(admin.CopyState{ZoneRules: rules}, schema.Facts{ZoneRules: "cafe"}, nil)
		require.Equal(t, warns, slices.ContainsFunc(checks, func(c admin.Check) bool { return c.Name == "same_time_zones" && !c.OK }), rules)
		require.False(t, slices.ContainsFunc(checks, admin.Check.Fatal))
	}
}
