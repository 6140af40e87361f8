package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/certify"
	"mtm/internal/mtm"
)

// What was prepared before a restart conflicts with every SERIALIZABLE transaction, but only until it has ended, in whichever way.
func TestInheritedTransactionsEnd(t *testing.T) {
	old := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	for _, end := range []coordinator.Action{
		coordinator.Finish{GID: old}, coordinator.Finish{GID: old, Commit: true}, coordinator.FinishGroup{Parts: []mtm.GID{old}},
	} {
		aborts := 0
		c := newCertifier(func(coordinator.Event) { aborts++ })
		register := func(seq uint64) {
			access := mtm.Access{Reads: []mtm.TableName{{Schema: "s", Name: "t"}}}
			c.register(certify.Transaction{GID: mtm.GID{Origin: 1, Gen: 1, Seq: seq}, Access: access}, certify.Mark(c.now.Load()))
		}
		c.inherit([]mtm.GID{old})
		register(2)
		require.Equal(t, 1, aborts)
		c.observe(end)
		c.finished(old)
		register(3)
		require.Equal(t, 1, aborts, "%+v", end)
	}
}
