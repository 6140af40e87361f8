package admin

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDatabaseIsCopiedFromWhereItHasObjects(t *testing.T) {
	var plan []LocalDatabase
	for _, d := range []LocalDatabase{{"crm", Node{Peer: "a"}, true}, {"crm", Node{Peer: "b"}, false}, {"crm", Node{Peer: "c"}, true}} {
		var err error
		plan, err = withLocal(plan, d)
		require.NoError(t, err)
	}
	require.Equal(t, []LocalDatabase{{"crm", Node{Peer: "b"}, false}}, plan)
	_, err := withLocal(plan, LocalDatabase{"crm", Node{Peer: "d"}, false})
	require.ErrorContains(t, err, `b and d each have objects in database "crm"`)
}
