package session

import (
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

var vocabulary = []string{
	"begin", "begin", "commit", "commit", "rollback", "commit and chain", "rollback and chain", "insert into t values (1)", "insert into t values (1)",
	"select 1", "select 1/0", "select writes()", "create table n ()", "notify x", "set work_mem = 100", "select * from pg_prepared_statements",
	"select 1 from t for update", "select 1 from t for update", "select 1/0 from t for update",
}

// requests is what a random client sends, and how many ReadyForQuery messages it is owed.
func requests(r *rand.Rand) (b []byte, n int) {
	for n = 0; n == 0 || r.IntN(5) > 0; n++ {
		var texts []string
		for len(texts) == 0 || r.IntN(2) == 0 {
			texts = append(texts, vocabulary[r.IntN(len(vocabulary))])
		}
		switch r.IntN(14) {
		case 12:
			b = wire.AppendQuery(b, "begin; show writes; commit; "+strings.Join(texts, "; "))
		case 13:
			b = wire.AppendSync(append(append(b, batch("begin", "show writes", "commit")...), batch(texts...)...))
		case 0:
			b = append(wire.AppendQuery(b, "copy t from stdin"), copyData...)
		case 1:
			b = append(append(append(b, batch("copy t from stdin")...), copyData...), batch("sync")...)
		case 2, 3, 4, 5, 6:
			b = wire.AppendQuery(b, strings.Join(texts, "; "))
		default:
			for _, text := range texts {
				if b = append(b, batch(text)...); r.IntN(4) == 0 {
					b = wire.AppendFlush(b)
				}
			}
			b = wire.AppendSync(b)
		}
	}
	return b, n
}

// disturb does one of the things that may happen to a session at any moment. fatal: it may be one that ends it.
func (w *world) disturb(r *rand.Rand, fatal bool) {
	switch n := r.IntN(40); {
	case n < 12:
		w.abort()
	case n < 20:
		w.Cancel()
	case n < 26:
		w.pg.cancelled = true // an error of any statement
	case n < 30:
		w.loses++
	case n < 36 || !fatal:
		w.now = w.now.Add(30 * time.Millisecond)
		w.Tick(false)
	case n == 36:
		w.BackendGone(io.EOF)
	case n == 37:
		w.Written(false)
	default:
		w.Evict(&mtm.Error{Code: mtm.CodeAdminShutdown}, n == 38)
	}
}

// TestSeeded has random clients say random things in pieces of any size, in any order of events, and throws aborts, cancels, errors and
// disconnects at them.
func TestSeeded(t *testing.T) {
	closed, prepared, wrongGuesses := 0, 0, 0
	for seed := range uint64(5000) {
		r, w := rand.New(rand.NewPCG(seed, 0)), newWorld()
		said, owed := requests(r)
		w.denials = r.IntN(4)
		for steps := 0; ; steps++ {
			moves := w.moves()
			if len(said) > 0 && w.View().WantsInput && !w.View().Closed {
				moves = append(moves, func() {
					n := min(1+r.IntN(200), len(said))
					w.FromClient(said[:n])
					said = said[n:]
				})
			}
			if len(moves) == 0 {
				break
			}
			if moves[r.IntN(len(moves))](); r.IntN(40) == 0 && !w.View().Closed {
				w.disturb(r, seed%2 == 0)
			}
			if steps > 100_000 {
				t.Fatalf("seed %d does not end", seed)
			}
		}
		if w.permits != 0 || len(w.pg.alone) > 0 || w.pg.miscounted > 0 || w.readies > owed || w.readies < owed && (seed%2 == 1 || !w.View().Closed) {
			t.Fatalf("seed %d: %d permits are lost, %d writes were committed alone, %d commits had a run too many or too few, %d of %d requests are answered\n%s",
				seed, w.permits, len(w.pg.alone), w.pg.miscounted, w.readies, owed, strings.Join(w.lines, "\n"))
		}
		wrongGuesses += w.pg.wrongGuesses
		if prepared += w.pg.prepared; w.View().Closed {
			closed++
		}
	}
	require.Greater(t, closed, 100)
	require.Greater(t, prepared, 1000)
	require.Greater(t, wrongGuesses, 100)
}

func FuzzClientMessages(f *testing.F) {
	f.Add(byte('P'), []byte("n\x00select 1\x00\x00\x00"))
	f.Add(byte('B'), []byte("p\x00s\x00\x00\x00\x00\x00\x00\x00"))
	f.Add(byte('E'), []byte("\x00\x00\x00\x00\x00"))
	f.Add(byte('P'), []byte("\x00begin\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, typ byte, body []byte) {
		w := newWorld()
		msg := wire.End(append([]byte{typ, 0, 0, 0, 0}, body...), 1)
		var r request
		if r.add(msg, &w.plan, w.Split) && r.messages[0].n != len(r.bytes) {
			t.Fatalf("%d bytes, not %d", len(r.bytes), r.messages[0].n)
		}
		w.FromClient(wire.AppendSync(msg))
	})
}
