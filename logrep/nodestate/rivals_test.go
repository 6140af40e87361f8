package nodestate

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

var accountsRel = pgoutput.Relation{ID: 7, Schema: "public", Name: "accounts", Identity: 'd',
	Columns: []pgoutput.Column{{Key: true, Name: "id", Type: 23, Mod: -1}, {Name: "v", Type: 23, Mod: -1}}}

// changing is a payload that updates the rows with these keys.
func changing(t *testing.T, keys ...int) mtm.Payload {
	t.Helper()
	w := payload.NewWriter(nil, 1<<20)
	frame := func(m pgoutput.Message) {
		b := pgoutput.Append(nil, m, false, 0)
		require.NoError(t, w.Frame(0, b[0], b[1:]))
	}
	text := func(s string) pgoutput.Value { return pgoutput.Value{Kind: pgoutput.Text, Data: []byte(s)} }
	frame(accountsRel)
	for _, key := range keys {
		frame(&pgoutput.Update{Relation: 7, New: pgoutput.Tuple{text(strconv.Itoa(key)), text("1")}})
	}
	p, err := w.Finish(nil, 0)
	require.NoError(t, err)
	return p
}

func TestRivalsChangeTheSameRow(t *testing.T) {
	var r Rivals
	id := func(origin mtm.NodeID, seq uint64) mtm.GID { return mtm.GID{Origin: origin, Gen: 1, Seq: seq} }
	require.Empty(t, r.Enter(id(1, 1), changing(t, 1, 2)))
	require.Empty(t, r.Enter(id(2, 1), changing(t, 3, 12)))
	require.Empty(t, r.Enter(id(1, 2), changing(t, 2)), "of one node: it has seen the other's end")
	require.False(t, r.Contested(id(2, 1)))
	require.ElementsMatch(t, []mtm.GID{id(1, 1), id(1, 2), id(2, 1)}, r.Enter(id(3, 1), changing(t, 1, 2, 3)))
	require.Equal(t, "public.accounts", r.Table(id(3, 1), id(2, 1)))
	require.Empty(t, r.Table(id(1, 1), id(2, 1)))
	require.Empty(t, r.Enter(id(3, 1), changing(t, 1)), "known already")
	require.True(t, r.Contested(id(2, 1)))
	r.Leave(id(3, 1))
	r.Leave(id(3, 1))
	require.False(t, r.Contested(id(2, 1)))
	require.Empty(t, r.Enter(id(3, 2), changing(t, 4)))
	require.Empty(t, r.Enter(id(3, 3), mtm.Payload{Data: []byte("garbage")}))
	many := make([]int, rivalRows+1)
	for i := range many {
		many[i] = i
	}
	require.Empty(t, r.Enter(id(3, 4), changing(t, many...)), "left to the lock monitor")
	for _, gid := range []mtm.GID{id(1, 1), id(1, 2), id(2, 1), id(3, 2)} {
		r.Leave(gid)
	}
	require.Empty(t, r.rows)
	require.Empty(t, r.txns)
}

type watcher struct{ rows []uint64 }

func (w *watcher) Writes(_ mtm.GID, _ mtm.Payload, rows []uint64) { w.rows = rows }

func TestAWatcherLearnsSomeRowsOfALargerTransaction(t *testing.T) {
	var r Rivals
	var w watcher
	r.Watch(&w)
	keys := make([]int, 2*rivalRows)
	for i := range keys {
		keys[i] = i
	}
	r.Enter(mtm.GID{Origin: 1, Seq: 1}, changing(t, keys...))
	many := w.rows
	require.Len(t, many, rivalRows+1)
	require.Empty(t, r.Enter(mtm.GID{Origin: 2, Seq: 1}, changing(t, 3)))
	require.Equal(t, many[3:4], w.rows)
}
