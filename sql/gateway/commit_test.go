package gateway

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// TestPipelinedCommitWithoutPermit: no ReadyForQuery has announced the block when its COMMIT is refused.
func TestPipelinedCommitWithoutPermit(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.fake.mu.Lock()
	h.fake.onPermit = func(context.Context) error { return &mtm.Error{Code: "57P03", Msg: "not online"} }
	h.fake.mu.Unlock()
	written := pbe("begin", "insert into t values (1, 'x')")
	answers := []string{"ParseComplete", "BindComplete", "CommandComplete BEGIN", "ParseComplete", "BindComplete", "CommandComplete INSERT 0 1"}

	t.Run("the block ends, and what follows is skipped", func(t *testing.T) {
		r := dialRaw(t, h.addr).login()
		r.send(written...)
		r.send(append(pbe("commit", "select 1"), sync_)...)
		require.Equal(t, append(answers, "ParseComplete", "BindComplete", "ErrorResponse 57P03", "ReadyForQuery I"), r.until("ReadyForQuery"))
	})
	t.Run("the block remains if the Bind of the COMMIT fails", func(t *testing.T) {
		r := dialRaw(t, h.addr).login()
		r.send(append(written, sync_)...)
		require.Equal(t, append(answers, "ReadyForQuery T"), r.until("ReadyForQuery"))
		r.send(parse("", "commit"), &pgproto3.Bind{Parameters: [][]byte{[]byte("surplus")}}, execute, sync_)
		require.Equal(t, []string{"ParseComplete", "ErrorResponse 08P01", "ReadyForQuery E"}, r.until("ReadyForQuery"))
	})
}

// TestChainWhoseBindFailsBeginsNothing: the block that a later ROLLBACK AND CHAIN begins may write, as in PostgreSQL.
func TestChainWhoseBindFailsBeginsNothing(t *testing.T) {
	h := start(t)
	for begin, end := range map[string]string{"begin": "rollback and chain", "begin read only": "commit and chain"} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		r.send(append(pbe(begin), sync_)...)
		r.until("ReadyForQuery")
		r.send(parse("", end), &pgproto3.Bind{Parameters: [][]byte{[]byte("surplus")}}, execute, sync_)
		require.Equal(t, []string{"ParseComplete", "ErrorResponse 08P01", "ReadyForQuery E"}, r.until("ReadyForQuery"), end)
		r.send(append(pbe("rollback and chain", "insert into t values (1, 'x')", "rollback"), sync_)...)
		require.Contains(t, r.until("ReadyForQuery"), "CommandComplete INSERT 0 1", end)
	}
}
