package mtm_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestLockConflictsAreSymmetric(t *testing.T) {
	pairs := 0
	for a := mtm.LockAccessShare; a.Valid(); a++ {
		for b := mtm.LockAccessShare; b.Valid(); b++ {
			require.Equal(t, a.Conflicts(b), b.Conflicts(a), "%v, %v", a, b)
			if a.Conflicts(b) {
				pairs++
			}
		}
	}
	require.Equal(t, 38, pairs, "as in the manual's table")
	require.False(t, mtm.LockShare.Conflicts(mtm.LockShare))
	require.True(t, mtm.LockShare.Conflicts(mtm.LockRowExclusive))
	require.True(t, mtm.LockMode(0).Conflicts(mtm.LockAccessShare))
}

func TestFootprintNamesModesAsPostgreSQLDoes(t *testing.T) {
	const text = `{"advisory":[{"classid":4294967295,"objid":4294967254,"objsubid":1,"mode":"ShareLock"}]}`
	var f mtm.Footprint
	require.NoError(t, json.Unmarshal([]byte(text), &f))
	require.Equal(t, mtm.LockShare, f.Advisory[0].Mode)
	require.Equal(t, "advisory lock -42", mtm.LockKey{Advisory: f.Advisory[0].AdvisoryKey}.String())
	again, err := json.Marshal(f)
	require.NoError(t, err)
	require.JSONEq(t, text, string(again))
	require.ErrorContains(t, json.Unmarshal([]byte(`{"tables":[{"mode":"SIReadLock"}]}`), &f), "no lock mode")
}
