package verify_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/testutil/testsize"
)

// stepped goes through one stage, and gives a line for each thing that it reports. between is called after each step.
func (w *world) stepped(stage verify.Stage, between func(verify.Cursor)) (lines []string) {
	w.t.Helper()
	stepper, err := verify.NewStepper(w.t.Context(), []string{"a", "b", "c"}, w.dbs, func(context.Context) error { return nil })
	require.NoError(w.t, err)
	for cursor := (verify.Cursor{Stage: stage}); cursor.Stage == stage; between(cursor) {
		r, err := stepper.Step(w.t.Context(), &cursor)
		require.NoError(w.t, err)
		for _, f := range r.Findings {
			lines = append(lines, fmt.Sprintf("%s %s: %s", f.Kind, f.Name, strings.Join(f.On, "|")))
		}
		for _, t := range r.Differing {
			lines = append(lines, fmt.Sprintf("%s: %v", t.Name, t.Rows[0].Outvoted(3)))
		}
	}
	w.on("abc", "SET default_transaction_read_only = off")
	return lines
}

func TestStepsFindDamage(t *testing.T) {
	testsize.Long(t)
	shared := newWorld(t)
	step := func(name string, run func(t *testing.T, w *world)) {
		t.Run(name, func(t *testing.T) {
			w := &world{t: t, sources: shared.sources, dbs: shared.dbs}
			w.on("abc", "SET search_path = public; DROP TABLE IF EXISTS t")
			run(t, w)
		})
	}
	nothing := func(verify.Cursor) {}
	for _, rows := range []int{20, 2200} { // the indexes of the larger table are read in steps
		step(fmt.Sprintf("entries of lost rows lead to others, among %d", rows), func(t *testing.T, w *world) {
			w.on("abc", fmt.Sprintf(`CREATE TABLE t (id int, n text, pad text) WITH (fillfactor = 10, autovacuum_enabled = off);
				CREATE INDEX by_id ON t (id DESC NULLS LAST, pad); CREATE INDEX by_n ON t (n text_pattern_ops);
				INSERT INTO t SELECT g, nullif(g, %[1]d - 1), repeat('x', 700) FROM generate_series(1, %[1]d) g; DELETE FROM t WHERE id = %[1]d - 1`, rows))
			const ready = "UPDATE pg_index SET indisready = %t WHERE indrelid = 't'::regclass; UPDATE pg_class SET relhasindex = true WHERE relname = 't'"
			for _, sql := range []string{fmt.Sprintf(ready, false), "VACUUM t", fmt.Sprintf(ready, true)} { // the row's entries stay
				w.on("b", sql)
			}
			w.on("abc", "INSERT INTO t VALUES (-1, 'new', repeat('x', 700))")
			const stray = ": |1 entry does not lead to its row of public.t|"
			require.Equal(t, []string{"index public.by_id" + stray, "index public.by_n" + stray}, w.stepped(verify.Indexes, nothing))
		})
	}
	step("a difference does not hide a later one", func(t *testing.T, w *world) {
		w.on("abc", "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 9000)")
		w.on("a", "DELETE FROM t WHERE id % 100 = 0")
		w.on("c", "DELETE FROM t WHERE id = 8999")
		lines := w.stepped(verify.Rows, nothing)
		require.Len(t, lines, 2)
		require.Equal(t, "public.t: [true false false]", lines[0])
	})
	step("a table without a key is swept", func(t *testing.T, w *world) {
		const fill = "CREATE TABLE t (n int, pad text); INSERT INTO t SELECT g %% 1000, repeat('x', 500) FROM generate_series(1, 6000) g ORDER BY g %s"
		w.on("ab", fmt.Sprintf(fill, "ASC"))
		w.on("c", fmt.Sprintf(fill, "DESC"))
		var steps int
		var rounds uint32
		count := func(c verify.Cursor) { steps, rounds = steps+1, max(rounds, c.Round) }
		require.Empty(t, w.stepped(verify.Rows, count))
		require.Greater(t, steps, 3)
		require.Zero(t, rounds)

		require.Empty(t, w.stepped(verify.Rows, func(c verify.Cursor) {
			if count(c); c.Round == 0 && c.Offset == 64 { // two nodes have passed one of these rows, and the third has passed another
				w.on("abc", "BEGIN READ WRITE; DELETE FROM public.t WHERE n = 1; COMMIT")
			}
		}))
		require.EqualValues(t, 1, rounds)

		w.on("c", "DELETE FROM public.t WHERE ctid = '(200,1)'")
		require.Equal(t, []string{"public.t: [false false true]"}, w.stepped(verify.Rows, nothing))
	})
}
