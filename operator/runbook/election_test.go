package runbook

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/admintest"
)

// statuses answers with one after the other, and then stays with the last.
type statuses []string

func (s *statuses) Call(_ context.Context, method string, _ json.RawMessage, out *json.RawMessage) error {
	if method != "status" {
		return nil
	}
	answer := (*s)[0]
	if len(*s) > 1 {
		*s = (*s)[1:]
	}
	return json.Unmarshal([]byte(answer), out)
}

func (s *statuses) conn() *admin.Conn { return admintest.New(s.Call).Conn() }

func TestANodeThatHasHeardOfAnElectionFirstIsNotApart(t *testing.T) {
	const before = `{"node_id": 1, "status": "online", "gen_num": 4, "gen_members": [1,2], "gen_configured": [1,2]}`
	const after = `{"node_id": 1, "status": "online", "gen_num": 5, "gen_members": [1,2], "gen_configured": [1,2,3]}`
	joining := &statuses{`{"node_id": 3, "status": "isolated", "gen_num": 5, "gen_members": [1,2], "gen_configured": [1,2,3]}`}
	cluster, says := askSettled(t.Context(), []admin.Node{{ID: 1, Admin: (&statuses{before, after}).conn()}, {ID: 3, Admin: joining.conn()}}, 3)
	require.EqualValues(t, 5, cluster.GenNum)
	require.Empty(t, apartFrom(cluster, says, 3))
}
