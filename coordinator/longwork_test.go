package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestDDLTravelsWithItsOwnAge(t *testing.T) {
	for flags, want := range map[mtm.PayloadFlags]uint64{0: 9, mtm.PayloadDDL: 2} {
		all := mtm.Nodes(1, 2)
		n := New(Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}})
		n.Start(0, nil)
		n.Step(PeerUp{Node: 2, Incarnation: 1})
		gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
		n.Step(Permitted{GID: gid, Age: 9, DDLAge: 2})
		n.Step(Captured{GID: gid, LSN: 1, Payload: mtm.Payload{Data: []byte("x"), Flags: flags}})
		require.Equal(t, want, n.Ready().Forward[0].Body.(mtm.Prepare).Age)
	}
}
