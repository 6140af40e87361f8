package proto

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

func TestAnErrorKeepsItsLoss(t *testing.T) {
	sent := mtm.LostTo(1, mtm.Winner{LockOwner: mtm.LockOwner{Node: 2, PID: 7}}, "holds a table lock").InTable("public.accounts")
	got, err := decodeError(encodeError(sent))
	require.NoError(t, err)
	loss, _ := got.Loss()
	require.Equal(t, mtm.Loss{Reason: mtm.LostToLongWork, Winner: 2, Table: "public.accounts"}, loss)
}

func TestAnErrorKeepsItsWinner(t *testing.T) {
	sent := mtm.LostTo(1, mtm.Winner{LockOwner: mtm.LockOwner{Node: 2, PID: 7}, Began: 99, Advisory: true}, "holds an advisory lock")
	got, err := decodeError(encodeError(sent))
	require.NoError(t, err)
	require.Equal(t, sent, got)
	_, err = decodeError(&mtmpb.Error{Code: "40001", Winner: &mtmpb.Winner{}})
	require.Error(t, err, "there is no node 0")
}
