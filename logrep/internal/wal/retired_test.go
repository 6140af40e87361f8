package wal

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyConcurrentRetirementsCount(t *testing.T) {
	k := newTracker(1, format{})
	reader := &Reader{tracker: k}
	retire := func(xid uint32, message string, n int) *Transaction {
		txn := k.findOwner(&record{xid: xid})
		for range n {
			txn.retires.add(Retirement{Message: message, xid: xid})
		}
		return txn
	}
	k.retired.take(retire(10, "before", 1))
	retire(11, "own", 1).prepared = true
	k.retired.take(retire(12, "committed", 1))
	retire(13, "prepared", 1).prepared = true
	retire(14, "open", 1)
	all, whole := reader.RetiredBeside(11)
	require.True(t, whole)
	require.Equal(t, []Retirement{{Message: "committed", xid: 12}, {Message: "prepared", xid: 13}}, all)

	k.retired.take(retire(15, "many", 2*maxRetired+1))
	require.LessOrEqual(t, len(k.retired.last), 2*maxRetired)
	_, whole = reader.RetiredBeside(11)
	require.False(t, whole)
	retire(16, "later", 0)
	_, whole = reader.RetiredBeside(16)
	require.True(t, whole)
}
