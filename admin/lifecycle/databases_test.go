package lifecycle

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
)

func TestDatabaseIsCopiedFromWhereItHasObjects(t *testing.T) {
	var plan []LocalDatabase
	for _, d := range []LocalDatabase{{Name: "crm", From: admin.Node{Peer: "a"}, empty: true}, {Name: "crm", From: admin.Node{Peer: "b"}, empty: false}, {Name: "crm", From: admin.Node{Peer: "c"}, empty: true}} {
		var err error
		plan, err = withLocal(plan, d)
		require.NoError(t, err)
	}
	require.Equal(t, []LocalDatabase{{Name: "crm", From: admin.Node{Peer: "b"}, empty: false}}, plan)
	_, err := withLocal(plan, LocalDatabase{Name: "crm", From: admin.Node{Peer: "d"}, empty: false})
	require.ErrorContains(t, err, `b and d each have objects in database "crm"`)
}
