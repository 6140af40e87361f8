package logrep_test

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func sayFootprint(t *testing.T, f mtm.Footprint) string {
	content, err := json.Marshal(f)
	require.NoError(t, err)
	return pgtest.Say(mtm.FootprintPrefix, string(content))
}

func TestFootprints(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (v text); CREATE TABLE "it's" (); CREATE TABLE child () INHERITS ("it's")`)
	const insert = "INSERT INTO t VALUES ('a')"
	locks := sayFootprint(t, mtm.Footprint{Advisory: []mtm.AdvisoryLock{
		{AdvisoryKey: mtm.AdvisoryKey{ClassID: math.MaxUint32, ObjID: 7, ObjSubID: 1}, Mode: mtm.LockExclusive},
		{AdvisoryKey: mtm.AdvisoryKey{ClassID: 1, ObjID: math.MaxUint32, ObjSubID: 2}, Mode: mtm.LockShare},
	}}) + "; " + sayFootprint(t, mtm.Footprint{Tables: []mtm.TableLock{
		{TableName: mtm.TableName{Schema: "public", Name: "it's"}, Mode: mtm.LockShareRowExclusive},
		{TableName: mtm.TableName{Schema: "public", Name: "missing"}, Mode: mtm.LockExclusive},
	}})
	held := func(sql ...string) []string {
		c := p.Prepare(sql...)
		require.Nil(t, p.Apply(c))
		defer p.Finish(c.GID, true)
		return p.B.Rows(`SELECT concat_ws(' ', relation::regclass, classid, objid, objsubid, mode) COLLATE "C" FROM pg_locks
			WHERE pid IS NULL AND (locktype = 'advisory' OR relation > 't'::regclass AND mode <> 'RowExclusiveLock') ORDER BY 1`)
	}
	want := []string{`|"it's" ShareRowExclusiveLock`, "|1 4294967295 2 ShareLock", "|4294967295 7 1 ExclusiveLock"}
	require.Equal(t, want, held(insert, locks))
	require.Equal(t, want, held(locks, "INSERT INTO t SELECT repeat('x', 200) FROM generate_series(1, 3000)"), "streamed")
	require.Empty(t, held(insert, "SAVEPOINT s", locks, "ROLLBACK TO s"))
	require.Empty(t, held(insert, `SELECT pg_logical_emit_message(true, 'mtm.footprint', 'guess {"advisory":[{"objid":1,"objsubid":1,"mode":"ShareLock"}]}')`))

	alone := p.Committed("SELECT pg_current_xact_id()", locks)
	require.True(t, alone.Payload.Has(mtm.PayloadEmpty))

	for _, content := range []string{`{`, `{"advisory":[{"objsubid":3,"mode":"ShareLock"}]}`, `{"tables":[{"name":"t"}]}`} {
		c := p.Prepare(insert, pgtest.Say(mtm.FootprintPrefix, content))
		require.Equal(t, "XX001", p.Apply(c).Code, content)
		p.Finish(c.GID, false)
	}

	p.B.Exec("SELECT pg_advisory_lock(1, -1)") // recovery takes no locks, or it would end this session
	c := p.Committed(insert, locks)
	r, sink := p.Recovery()
	r.Apply(c.GID, 1, c.Payload)
	sink.Reach(1)
	p.Same("t")
}

func TestWhatMayBeCommittedWinsAgainstEverySession(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (v text)")
	holder := p.B.Session()
	require.NoError(t, postgres.Run(t.Context(), holder, "SELECT pg_advisory_lock(7)"))
	c := p.Prepare("INSERT INTO t VALUES ('a')", sayFootprint(t, mtm.Footprint{Advisory: []mtm.AdvisoryLock{
		{AdvisoryKey: mtm.AdvisoryKey{ObjID: 7, ObjSubID: 1}, Mode: mtm.LockExclusive},
	}}))
	p.Applier.Insist(c.GID, 0, c.Payload)
	require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	p.Finish(c.GID, true)
	require.Error(t, postgres.Run(t.Context(), holder, "SELECT"), "the holder was terminated")
}
