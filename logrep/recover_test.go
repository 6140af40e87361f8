package logrep_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/applymissed"
	"mtm/logrep/capture"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

func ddlNote(text string) string {
	return pgtest.Say("mtm.ddl", `{"v":1,"text":"`+text+`","search_path":"public"}`)
}

var ddlEnd = pgtest.Say("mtm.ddlend", "")

func TestWhatIsToldToBeRecoveredOutlivesACrash(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int)")
	r, sink := p.Recovery()
	for at := 1; at <= 4; at++ {
		c := p.Committed(fmt.Sprintf("INSERT INTO t VALUES (%d, 0)", at))
		r.Apply(c.GID, uint64(at), c.Payload)
		sink.Reach(uint64(at))
		p.B.PG.Stop() // at once: what it has not written is lost
		_ = p.B.Conn.Close(context.Background())
		require.NoError(t, p.B.PG.Start())
		p.B.Conn = p.B.Session()
		require.Equal(t, []string{fmt.Sprintf("|%d", at)}, p.B.Rows("SELECT at FROM mtm.recovered"))
		require.Equal(t, at, p.Same("t"))
	}
}

func TestRecoveredTransactionsAreCommittedWithTheirPosition(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE log (v text); ALTER TABLE log REPLICA IDENTITY FULL")
	incidents := pgtest.NewSink()
	p.B.Exec("CREATE PUBLICATION mtm FOR ALL TABLES")
	_, err := slots.CreateSlot(t.Context(), p.B.Cfg)
	require.NoError(t, err)
	p.Run(capture.NewCapture(p.B.Cfg, incidents).Run)
	e, err := applymissed.Inherit(t.Context(), p.B.Cfg)
	require.NoError(t, err)
	require.Zero(t, e.Recovered)

	var all []pgtest.Captured
	for i := range 60 {
		all = append(all, p.Committed(fmt.Sprintf("INSERT INTO t VALUES (%d, 'x')", i), fmt.Sprintf("INSERT INTO log VALUES ('%d')", i)))
	}
	all = append(all, p.Committed("UPDATE t SET v = 'y' WHERE id % 2 = 0"), p.Committed("DELETE FROM t WHERE id = 7", "DELETE FROM log WHERE v = '8'"),
		p.Committed(ddlNote("CREATE TYPE mood AS ENUM ('bad')"), "CREATE TYPE mood AS ENUM ('bad')", ddlEnd),
		p.Committed(ddlNote("CREATE TABLE m (id int PRIMARY KEY, m mood)"), "CREATE TABLE m (id int PRIMARY KEY, m mood)", ddlEnd),
		p.Committed("INSERT INTO m VALUES (1, 'bad')"),
		p.Committed(ddlNote("ALTER TYPE mood ADD VALUE 'good'"), "ALTER TYPE mood ADD VALUE 'good'", ddlEnd),
		p.Committed("INSERT INTO m VALUES (2, 'good')"),
		p.Committed(ddlNote("CREATE INDEX ON t (v)"), "CREATE INDEX ON t (v)", ddlEnd),
		p.Committed(ddlNote("ALTER TABLE t ADD w int"), "ALTER TABLE t ADD w int", ddlEnd),
		p.Committed("UPDATE t SET w = id"),
		p.Committed("INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1000, 60000) g"),
		p.Committed("UPDATE t SET w = 1 WHERE id = 1"), p.Committed("DELETE FROM t WHERE id = 1001"))
	require.NotEmpty(t, all[len(all)-3].Payload.Spill)
	r, sink := p.Recovery()
	for i, c := range all {
		r.Apply(c.GID, uint64(i+1), c.Payload)
	}
	sink.Reach(uint64(len(all)))
	require.Greater(t, p.Same("t", "log", "m"), 59000)
	require.Equal(t, []string{"|t"}, p.B.Rows("SELECT count(*) = 2 FROM pg_indexes WHERE tablename = 't'"))

	// Again: it is covered. And what writes nothing moves the position too.
	again, sink2 := p.Recovery()
	for i, c := range all {
		again.Apply(c.GID, uint64(i+1), c.Payload)
	}
	sink2.Reach(uint64(len(all)))
	empty := p.Committed("SELECT pg_logical_emit_message(true, 'mtm', '')")
	again.Apply(empty.GID, uint64(len(all)+1), empty.Payload)
	sink2.Reach(uint64(len(all) + 1))
	p.Same("t", "log", "m")
	e, err = applymissed.Inherit(t.Context(), p.B.Cfg)
	require.NoError(t, err)
	require.EqualValues(t, len(all)+1, e.Recovered)

	// Capture of this node has read all of it, and calls none of it an incident.
	p.B.Exec("INSERT INTO log VALUES ('direct')")
	require.Contains(t, pgtest.Wait(t, incidents.Incidents, "Incident"), "public.log")
	require.Empty(t, incidents.Incidents)
}

// TestRecoveryIsExactlyOnce kills what can be killed while transactions are recovered: the backend, PostgreSQL, and
// recovery itself. The table has no key, so that a row applied twice is there twice.
func TestRecoveryIsExactlyOnce(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE log (v int); CREATE TABLE t (id int PRIMARY KEY, v int)")
	p.A.Exec("INSERT INTO t VALUES (1, 0)")
	p.B.Exec("INSERT INTO t VALUES (1, 0)")
	var all []pgtest.Captured
	const n = 240
	for i := range n {
		all = append(all, p.Committed(fmt.Sprintf("INSERT INTO log SELECT %d", i), "UPDATE t SET v = v + 1"))
	}
	rng := rand.New(rand.NewPCG(1, 2))
	done := uint64(0)
	for life := 0; done < n; life++ {
		e, err := applymissed.Inherit(t.Context(), p.B.Cfg)
		require.NoError(t, err)
		at := e.Recovered
		require.GreaterOrEqual(t, at, done, "what was told is durable")
		done = at
		ctx, cancel := context.WithCancel(context.Background())
		sink := pgtest.NewRecoverSink(t)
		r := applymissed.NewRecoverer(p.B.Cfg, sink)
		var g errgroup.Group
		g.Go(func() error { return r.Run(ctx) })
		upto := min(n, at+uint64(1+rng.IntN(80)))
		for i := at; i < upto; i++ {
			r.Apply(all[i].GID, i+1, all[i].Payload)
			if i%20 == 0 {
				sleepABit(rng)
			}
		}
		switch life % 4 {
		case 0: // the backend
			p.B.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'mtm_recover' AND datname = current_database()")
			sink.Reach(upto)
		case 1: // PostgreSQL
			require.NoError(t, p.B.Conn.Close(context.Background()))
			p.B.PG.Stop()
			require.NoError(t, p.B.PG.Start())
			p.B.Conn = p.B.Session()
			sink.Reach(upto)
		case 2:
			sink.Reach(upto)
		}
		cancel() // and recovery, whatever it is at
		require.ErrorIs(t, g.Wait(), context.Canceled)
		sink.Mu.Lock()
		done = max(done, sink.At)
		sink.Mu.Unlock()
	}
	require.Equal(t, n+1, p.Same("log", "t"))
}

// sleepABit lets a kill meet recovery at different points; nothing depends on it.
func sleepABit(rng *rand.Rand) { time.Sleep(time.Duration(rng.IntN(3)) * time.Millisecond) }

func TestLocalSessionsDoNotStandInTheWayOfRecovery(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	all := []pgtest.Captured{p.Committed("INSERT INTO t VALUES (1, 'a')"), p.Committed("UPDATE t SET v = 'b'")}
	r, sink := p.Recovery()
	r.Apply(all[0].GID, 1, all[0].Payload)
	sink.Reach(1)
	s := p.B.Session()
	require.NoError(t, postgres.Run(t.Context(), s, "BEGIN; UPDATE t SET v = 'local'"))
	r.Apply(all[1].GID, 2, all[1].Payload)
	sink.Reach(2)
	require.Error(t, postgres.Run(t.Context(), s, "COMMIT"))
	require.Positive(t, sink.Conflicts)
	p.Same("t")
}

// TestWorkBetweenRecoveredTransactionsIsNotEnded: an upgrade of the schema keeps its locks for longer than recovery lets a client.
func TestWorkBetweenRecoveredTransactionsIsNotEnded(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	c := p.Committed("INSERT INTO t VALUES (1, 'a')")
	r, sink := p.Recovery()
	s := p.B.Session()
	require.NoError(t, r.Between(func() error {
		require.NoError(t, postgres.Run(t.Context(), s, "BEGIN; LOCK t"))
		r.Apply(c.GID, 1, c.Payload)
		return postgres.Run(t.Context(), s, "SELECT count(*) FROM (SELECT generate_series(1, 20000000)) work; COMMIT")
	}))
	sink.Reach(1)
	require.Zero(t, sink.Conflicts)
	p.Same("t")
}

// TestALocalSessionDoesNotStandInTheWayOfMuch: recovery does not hear that PostgreSQL waits while it sends more than that reads.
func TestALocalSessionDoesNotStandInTheWayOfMuch(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	c := p.Committed("INSERT INTO t SELECT g, repeat(md5(g::text), 30) FROM generate_series(1, 20000) g")
	r, sink := p.Recovery()
	require.NoError(t, postgres.Run(t.Context(), p.B.Session(), "BEGIN; LOCK TABLE t IN SHARE MODE"))
	r.Apply(c.GID, 1, c.Payload)
	sink.Reach(1)
}

// TestWhatCannotBeRecoveredIsNotPassedOver: a row that should not be there stops recovery there, and not before.
func TestWhatCannotBeRecoveredIsNotPassedOver(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	var all []pgtest.Captured
	for i := range 10 {
		all = append(all, p.Committed(fmt.Sprintf("INSERT INTO t VALUES (%d, 'a')", i)))
	}
	p.B.Exec("INSERT INTO t VALUES (5, 'wrong')")
	r, sink := p.Recovery()
	for i, c := range all {
		r.Apply(c.GID, uint64(i+1), c.Payload)
	}
	sink.Reach(5)
	require.Equal(t, "|0,1,2,3,4,5", p.B.Rows("SELECT string_agg(id::text, ',' ORDER BY id) FROM t")[0])
	p.B.Exec("DELETE FROM t WHERE id = 5")
	sink.Reach(10)
	p.Same("t")
}

// BenchmarkRecover: transactions that update one row and insert another, as a donor sends them.
func BenchmarkRecover(b *testing.B) {
	for _, rows := range []int{2, 20} {
		b.Run(fmt.Sprintf("rows=%d", rows), func(b *testing.B) {
			p := newPair(b, "CREATE TABLE t (id int PRIMARY KEY, v int, filler char(84)); INSERT INTO t SELECT g, 0, '' FROM generate_series(1, 100000) g",
				"CREATE TABLE log (id int, delta int, at timestamptz, filler char(22))")
			var payloads []mtm.Payload
			for i := range 100 {
				var sql []string
				for k := range rows / 2 {
					sql = append(sql, fmt.Sprintf("UPDATE t SET v = v + 1 WHERE id = %d", 1+i*1000+k), "INSERT INTO log VALUES (1, 2, now(), 'x')")
				}
				payloads = append(payloads, p.Committed(strings.Join(sql, ";")).Payload)
			}
			r, sink := p.Recovery()
			b.ResetTimer()
			for i := range b.N {
				r.Apply(mtm.GID{Origin: 1, Gen: 1, Seq: uint64(i)}, uint64(i+1), payloads[i%len(payloads)])
			}
			sink.Reach(uint64(b.N))
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tx/s")
			b.ReportMetric(float64(b.N*rows)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}
