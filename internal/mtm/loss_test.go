package mtm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzLoss(f *testing.F) {
	for _, table := range []string{"", "public.accounts", "odd.a, table b: c", lossPrefix + "x"} {
		f.Add(table)
	}
	f.Fuzz(func(t *testing.T, table string) {
		want := Loss{Reason: LostAsYounger, Winner: 3, Table: table}
		got, lost := want.Conflict("Why.").Loss()
		require.True(t, lost)
		require.Equal(t, want, got)
		(&Error{Code: CodeSerialization, Public: table}).Loss() // any text is safe to read
	})
}

func TestOnlyAConflictWithATransactionIsALoss(t *testing.T) {
	for _, e := range []*Error{nil, Conflict("The node was restarted."), Interrupted("Node 2 was lost."), {Code: "55P03", Winner: &Winner{}}} {
		_, lost := e.Loss()
		require.False(t, lost)
		require.Same(t, e, e.InTable("public.t"))
	}
}

func TestALossOfThePreviousReleaseCounts(t *testing.T) {
	sent := &Error{Code: "40001", Msg: "could not commit on all nodes of the cluster", Winner: &Winner{LockOwner: LockOwner{Node: 2, PID: 7}}}
	loss, lost := sent.Loss()
	require.True(t, lost)
	require.Equal(t, Loss{Reason: LostToLongWork, Winner: 2}, loss)
	require.Equal(t, sent.Msg, Conflict("").Msg, "that release knows a peer's conflict by the message")
}

func TestALossNamesItsTableOnce(t *testing.T) {
	e := Loss{Reason: LostAsYounger, Winner: 1}.Conflict("It lost.")
	require.Same(t, e, e.InTable("").AmongTables(nil))
	require.Equal(t, "It lost. The conflict is in table a.b.", e.InTable("a.b").InTable("c.d").AmongTables([]string{"e.f"}).Detail)
	require.Equal(t, "It lost. This transaction has written the table a.b.", e.AmongTables([]string{"a.b"}).Detail)
	require.Equal(t, "It lost. This transaction has written the tables a, b, c, d, e, f, g, h and 2 more.", e.AmongTables(strings.Split("abcdefghij", "")).Detail)

	advisory := LostTo(1, Winner{LockOwner: LockOwner{Node: 1}, Advisory: true}, "holds an advisory lock")
	require.Same(t, advisory, advisory.InTable("a.b"))
}
