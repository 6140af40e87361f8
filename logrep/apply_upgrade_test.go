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

// applyBeforeUpgrade gives a transaction to a node whose schema mtm lacks a function until upgrade is called.
func applyBeforeUpgrade(t *testing.T, limit time.Duration) (b *pgtest.Node, sink *pgtest.Sink, upgrade func()) {
	p := newPair(t, "CREATE TABLE t (v int)")
	p.B.Exec("ALTER FUNCTION mtm.rights_on RENAME TO not_there_yet")
	cfg, sink, upgraded := p.B.Cfg, pgtest.NewSink(), make(chan struct{})
	cfg.BlockLimit, cfg.Upgraded = limit, upgraded
	applier := apply.NewApplier(cfg, sink)
	p.Run(applier.Run)
	txn := p.Prepare("INSERT INTO t VALUES (1)")
	applier.Apply(txn.GID, 1, txn.Payload)
	return p.B, sink, func() {
		p.B.Exec("ALTER FUNCTION mtm.not_there_yet RENAME TO rights_on")
		close(upgraded)
	}
}

func TestAnApplyWaitsForTheUpgradeThatItNeeds(t *testing.T) {
	b, sink, upgrade := applyBeforeUpgrade(t, time.Hour)
	pgtest.Until(t, "the first attempt has failed", func() bool {
		return len(b.Rows("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = '"+postgres.AppApply+"' AND query ~ 'ROLLBACK'")) > 0
	})
	upgrade()
	require.Nil(t, pgtest.Wait(t, sink.Applies, "Applied").Err)
}

func TestANodeWhoseUpgradeHangsTakesTheBlame(t *testing.T) {
	_, sink, _ := applyBeforeUpgrade(t, time.Millisecond)
	e := pgtest.Wait(t, sink.Applies, "Applied").Err
	require.NotNil(t, e)
	require.Equal(t, mtm.CodeSerialization, e.Code)
	require.Contains(t, e.Detail, "not upgraded yet")
	require.True(t, e.Unable)
}
