package rowkeys

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/wal"
)

func TestALockIsNamedOrGrowsButIsNeverLost(t *testing.T) {
	tbl := table{TableName: mtm.TableName{Schema: "s", Name: "t"}, Keys: [][]string{{"a", "b"}, {"c"}}}
	found := map[string]row{"(0,1)": {new("1"), new("2"), nil}, "(0,2)": {new("1"), nil, new("3")}, "(0,3)": {nil, nil, nil}}
	at := func(offset uint16, strength wal.Strength) wal.RowLock {
		return wal.RowLock{TID: wal.TID{Offset: offset}, Strength: strength}
	}

	rows, complete := tbl.rowLocks([]wal.RowLock{at(1, wal.Share), at(2, wal.Share), at(4, wal.Update)}, found, false)
	require.True(t, complete)
	require.Equal(t, []mtm.RowLocks{
		{TableName: tbl.TableName, Mode: mtm.ForShare, Columns: []string{"a", "b"}, Keys: [][]string{{"1", "2"}}},
		{TableName: tbl.TableName, Mode: mtm.ForShare, Columns: []string{"c"}, Keys: [][]string{{"3"}}},
	}, rows)

	_, complete = tbl.rowLocks([]wal.RowLock{at(3, wal.KeyShare)}, found, false)
	require.False(t, complete, "a row without a key")
	_, complete = tbl.rowLocks([]wal.RowLock{at(4, wal.Update)}, found, true)
	require.False(t, complete, "a version that may be the transaction's update of an existing row")
	_, complete = tbl.rowLocks([]wal.RowLock{at(4, wal.NoKeyUpdate)}, found, true)
	require.True(t, complete, "such an update would cover this lock")
}
