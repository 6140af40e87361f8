package logrep_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestAWaitOutsideTheCommitProtocolEnds(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (v int)")
	cfg, sink := p.B.Cfg, pgtest.NewSink()
	cfg.BlockLimit = 200 * time.Millisecond
	applier := apply.NewApplier(cfg, sink)
	applier.SetArbiter(func(apply.Contest) apply.Verdict { return apply.Verdict{Wait: true} })
	p.Run(applier.Run)
	holder := p.B.Session()
	for _, c := range []struct{ hold, release, detail string }{
		{"BEGIN; LOCK t IN SHARE MODE", "ROLLBACK", "has blocked it for"},
		{"BEGIN; LOCK t IN SHARE MODE; PREPARE TRANSACTION 'direct'", "ROLLBACK PREPARED 'direct'", "prepared on a direct connection"},
	} {
		require.NoError(t, postgres.Run(t.Context(), holder, c.hold))
		txn := p.Prepare("INSERT INTO t VALUES (1)")
		applier.Apply(txn.GID, 1, txn.Payload)
		e := pgtest.Wait(t, sink.Applies, "Applied").Err
		require.NotNil(t, e)
		require.Equal(t, mtm.Conflict("").Code, e.Code)
		require.Contains(t, e.Detail, c.detail)
		require.NoError(t, postgres.Run(t.Context(), holder, c.release))
		p.A.Exec("ROLLBACK PREPARED '" + txn.GID.String() + "'")
	}
}
