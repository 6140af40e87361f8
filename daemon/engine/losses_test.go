package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

func TestAWoundedTransactionLearnsItsTable(t *testing.T) {
	w := payload.NewWriter(nil, 1<<20)
	for _, rel := range []pgoutput.Relation{{ID: 1, Schema: "public", Name: "orders"}, {ID: 2, Schema: "mtm", Name: "said"}, {ID: 3, Schema: "public", Name: "lines"}} {
		b := pgoutput.Append(nil, rel, false, 0)
		require.NoError(t, w.Frame(0, b[0], b[1:]))
	}
	p, err := w.Finish(nil, 0)
	require.NoError(t, err)
	own, c := mtm.GID{Origin: 1, Gen: 1, Seq: 1}, &commit{}
	g := &gate{id: 1, waiting: map[mtm.GID]*commit{own: c}}
	g.captured(own, p)
	require.Nil(t, g.nameTable(c, nil))

	lost := mtm.Loss{Reason: mtm.LostAsYounger, Winner: 2}.Conflict("It lost.")
	g.met(mtm.GID{Origin: 3, Gen: 1, Seq: 1}, own, "public.lines")
	require.Equal(t, "It lost. This transaction has written the tables public.lines, public.orders.", g.nameTable(c, lost).Detail, "the Wound came first")
	g.met(mtm.GID{Origin: 2, Gen: 1, Seq: 1}, own, "public.orders")
	require.Equal(t, "It lost. The conflict is in table public.orders.", g.nameTable(c, lost).Detail)
}
