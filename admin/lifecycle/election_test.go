package lifecycle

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

func TestANewClusterServesWhenAllAreOnlineInOneGeneration(t *testing.T) {
	const first, second, third = `{"status": "online", "gen_num": 1}`, `{"status": "online", "gen_num": 2}`, `{"status": "online", "gen_num": 3}`
	excluded := &statuses{first, first, `{"status": "catchup", "gen_num": 2}`, third, third}
	other := &statuses{second, second, third, third}
	require.NoError(t, serve(t.Context(), []admin.Node{{ID: 1, Admin: excluded.conn()}, {ID: 2, Admin: other.conn()}}))
	require.Equal(t, &statuses{third}, excluded)
	require.Equal(t, &statuses{third}, other)
}
