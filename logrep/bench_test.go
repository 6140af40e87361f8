package logrep_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// BenchmarkCapture: from the answer to PREPARE TRANSACTION to Captured; below zero when decoding was faster.
func BenchmarkCapture(b *testing.B) {
	p := newPair(b, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	var took []time.Duration
	for b.Loop() {
		gid := p.GID()
		require.NoError(b, postgres.Run(context.Background(), p.A.Conn, "BEGIN; UPDATE t SET v = v + 1; "+gid.SQL("PREPARE TRANSACTION")))
		answered := time.Now()
		p.capture.Expect(gid)
		c := pgtest.Wait(b, p.Sink.Captures, "Captured")
		took = append(took, c.At.Sub(answered))
		p.FinishA.Finish(gid, true)
		pgtest.Wait(b, p.Sink.Finishes, "Finished")
		p.capture.Ack(c.LSN)
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "µs-p50")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "µs-p99")
}

// updatePayload is one that updates row id of t.
func updatePayload(b *testing.B, p *pair) mtm.Payload {
	c := p.Prepare("UPDATE t SET v = v + 1 WHERE id = 1")
	p.FinishA.Finish(c.GID, true)
	pgtest.Wait(b, p.Sink.Finishes, "Finished")
	return c.Payload
}

// BenchmarkApply: a single-row update, one at a time: the time of one apply and of one finish.
func BenchmarkApply(b *testing.B) {
	for _, mode := range []string{"one-write", "two-writes"} {
		b.Run(mode, func(b *testing.B) {
			p := newPair(b, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
			payload := updatePayload(b, p)
			if mode == "two-writes" {
				payload.Flags |= mtm.PayloadDDL // is not checked in SQL
			}
			var apply, finish time.Duration
			for b.Loop() {
				gid, start := p.GID(), time.Now()
				require.Nil(b, p.Apply(pgtest.Captured{GID: gid, Payload: payload}))
				apply += time.Since(start)
				start = time.Now()
				p.FinishB.Finish(gid, true)
				pgtest.Wait(b, p.Sink.Finishes, "Finished")
				finish += time.Since(start)
			}
			b.ReportMetric(float64(apply.Microseconds())/float64(b.N), "µs-apply")
			b.ReportMetric(float64(finish.Microseconds())/float64(b.N), "µs-finish")
		})
	}
}

// BenchmarkApplyParallel: single-row updates of different rows, 32 at once.
func BenchmarkApplyParallel(b *testing.B) {
	for _, mode := range []string{"one-write", "two-writes"} {
		b.Run(mode, func(b *testing.B) {
			p := newPair(b, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 32) g")
			var payloads []mtm.Payload
			for i := range 32 {
				c := p.Prepare(fmt.Sprintf("UPDATE t SET v = v + 1 WHERE id = %d", i+1))
				p.FinishA.Finish(c.GID, true)
				pgtest.Wait(b, p.Sink.Finishes, "Finished")
				if mode == "two-writes" {
					c.Payload.Flags |= mtm.PayloadDDL
				}
				payloads = append(payloads, c.Payload)
			}
			b.ResetTimer()
			sent := 0
			next := func() {
				if sent < b.N {
					p.Applier.Apply(p.GID(), 0, payloads[sent%32])
					sent++
				}
			}
			for range 32 {
				next()
			}
			for done := 0; done < b.N; {
				select {
				case r := <-p.Sink.Applies:
					require.Nil(b, r.Err)
					p.FinishB.Finish(r.GID, true)
				case <-p.Sink.Finishes:
					done++
					next()
				}
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tx/s")
		})
	}
}

// BenchmarkMillionRows: COPY of a million rows, captured and applied. The heap is what this process held at most.
func BenchmarkMillionRows(b *testing.B) {
	p := newPair(b, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	for b.Loop() {
		var peak atomic.Uint64
		var watch sync.WaitGroup
		stop := make(chan struct{})
		runtime.GC()
		watch.Go(func() {
			var m runtime.MemStats
			for {
				runtime.ReadMemStats(&m)
				peak.Store(max(peak.Load(), m.HeapInuse))
				select {
				case <-stop:
					return
				case <-time.After(10 * time.Millisecond):
				}
			}
		})
		p.A.Exec("TRUNCATE t")
		p.B.Exec("TRUNCATE t")
		start := time.Now()
		gid := p.GID()
		p.A.Exec("BEGIN; INSERT INTO t SELECT g, 'some text for row ' || g FROM generate_series(1, 1000000) g")
		p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
		prepared := time.Since(start)
		c := pgtest.Wait(b, p.Sink.Captures, "Captured")
		capturedAfter := time.Since(start) - prepared
		start = time.Now()
		require.Nil(b, p.Apply(c))
		b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-apply")
		b.ReportMetric(float64(prepared.Milliseconds()), "ms-origin")
		b.ReportMetric(float64(capturedAfter.Milliseconds()), "ms-capture-after")
		p.Finish(c.GID, true)
		p.capture.Ack(c.LSN)
		close(stop)
		watch.Wait()
		b.ReportMetric(float64(peak.Load())/(1<<20), "MiB-heap")
	}
}
