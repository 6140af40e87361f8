package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/apply"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// slowCode is slow on a node for as long as a session there holds advisory lock 1, without waiting for a lock.
const slowCode = `CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
	'BEGIN WHILE NOT pg_try_advisory_xact_lock_shared(1) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN 1; END'`

func TestSmallWritesPassSlowWork(t *testing.T) {
	testsize.Long(t)
	const workers, jobs = 4, 5
	for name, c := range map[string]struct {
		index   string // of each table, beforehand
		work    func(table string) []string
		refused int
	}{
		"DDL waits for its turn": {work: func(table string) []string { return pgtest.Text("CREATE INDEX ON " + table + " (slow(a))") }},
		"slow rows give way": {
			index: "CREATE INDEX ON %s (slow(a))", work: func(table string) []string { return []string{"INSERT INTO " + table + " VALUES (2)"} },
			refused: jobs - workers + 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			setup := []string{slowCode, "CREATE TABLE small (a int PRIMARY KEY)"}
			for i := range jobs {
				setup = append(setup, fmt.Sprintf("CREATE TABLE t%d (a int PRIMARY KEY); INSERT INTO t%[1]d VALUES (1)", i))
				if c.index != "" {
					setup = append(setup, fmt.Sprintf(c.index, fmt.Sprint("t", i)))
				}
			}
			p := newPair(t, setup...)
			cfg := p.B.Cfg
			cfg.HotWorkers, cfg.MaxWorkers = 1, workers
			sink := pgtest.NewSink()
			applier := apply.NewApplier(cfg, sink)
			p.Run(applier.Run)
			p.B.Exec("SELECT pg_advisory_lock(1)")
			for i := range jobs {
				slow := p.Prepare(c.work(fmt.Sprint("t", i))...)
				applier.Apply(slow.GID, uint64(i+1), slow.Payload)
			}
			small := p.Prepare("INSERT INTO small VALUES (1)")
			applier.Apply(small.GID, jobs+1, small.Payload)

			var ended []pgtest.Applied
			for range c.refused {
				ended = append(ended, pgtest.Wait(t, sink.Applies, "Applied"))
				require.Equal(t, mtm.CodeSerialization, ended[len(ended)-1].Err.Code)
			}
			ended = append(ended, pgtest.Wait(t, sink.Applies, "Applied"))
			require.Equal(t, pgtest.Applied{GID: small.GID}, ended[c.refused])
			pgtest.Until(t, "slow work has all workers but one", func() bool {
				return len(p.B.Rows("SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'")) == workers-1
			})
			p.B.Exec("SELECT pg_advisory_unlock(1)")
			for len(ended) <= jobs {
				ended = append(ended, pgtest.Wait(t, sink.Applies, "Applied"))
				require.Nil(t, ended[len(ended)-1].Err)
			}
			for _, e := range ended {
				p.Finish(e.GID, e.Err == nil)
			}
		})
	}
}

func TestNoBlockerIsSparedForItsName(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	p.Commit("UPDATE t SET v = 2") // an applier that starts ends the sessions of that name
	client := p.B.Session()
	require.NoError(t, postgres.Run(t.Context(), client, "SET application_name = "+postgres.AppApply+"; BEGIN; UPDATE t SET v = 9"))
	p.Commit("UPDATE t SET v = 1")
	require.Equal(t, 1, p.Same("t"))
	require.Error(t, postgres.Run(t.Context(), client, "COMMIT"))
}
