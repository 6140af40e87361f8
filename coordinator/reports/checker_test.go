package reports

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func tables(letters string) (names []mtm.TableName) {
	for _, letter := range letters {
		names = append(names, mtm.TableName{Schema: "s", Name: string(letter)})
	}
	return names
}

func gid(seq uint64) mtm.GID { return mtm.GID{Origin: 1, Gen: 1, Seq: seq} }

func commit(t *testing.T, c *Checker, seq uint64, writes string) {
	t.Helper()
	require.True(t, c.Admit(gid(seq), mtm.Access{Writes: tables(writes)}, &Claim{From: gid(seq + 1)}))
	c.Decided(gid(seq), true)
	c.Finished(gid(seq), seq)
}

func TestAReportRefusesOnlyThePivotThatItHasMissed(t *testing.T) {
	for name, test := range map[string]struct {
		reads          string
		claim          Claim
		report, passes bool
	}{
		"a pivot": {"b", Claim{From: gid(2)}, true, false}, "without a report": {"b", Claim{From: gid(2)}, false, true},
		"no pivot": {"b", Claim{From: gid(4)}, true, true}, "another table": {"c", Claim{From: gid(2)}, true, true},
		"prepared meanwhile": {"b", Claim{gid(4), []uint64{2}}, true, false}, "before the start": {"c", Claim{From: gid(0)}, false, false},
		"an earlier generation": {"c", Claim{From: mtm.GID{Origin: 1, Seq: 2}}, false, false},
	} {
		var c Checker
		commit(t, &c, 1, "a")
		commit(t, &c, 2, "b")
		at, ok := c.Snapshot(2)
		require.True(t, ok && (!test.report || c.Report(at)), name)
		access, claim := Split(mtm.Access{Reads: append(tables(test.reads), mtm.TableName{Name: test.claim.String()})})
		require.Equal(t, tables(test.reads), access.Reads)
		require.Equal(t, test.passes, c.Admit(gid(3), access, claim), name)
		if name == "without a report" {
			require.False(t, c.Report(at), "the report is the later one")
		}
	}
}

func TestOldWritersAreMergedAndNotForgotten(t *testing.T) {
	var c Checker
	commit(t, &c, 1, "a")
	at, _ := c.Snapshot(1)
	require.True(t, c.Report(at))
	for seq := range uint64(5 * kept) {
		commit(t, &c, seq+2, "b")
	}
	require.Less(t, len(c.spans[1]), kept)
	require.False(t, c.Admit(gid(9000), mtm.Access{Reads: tables("a")}, &Claim{From: gid(1)}))
	require.True(t, c.Admit(gid(9001), mtm.Access{Reads: tables("b")}, &Claim{From: gid(4 * kept)}))
}

// step is how far a writer of node 1 has come, there and then on the node that has the Checker.
type step int

const (
	began step = iota
	claimed
	prepared
	arrived
	admitted
	decided
	visible
	finished
	refused
)

type modelWriter struct {
	step      step
	seq       uint64
	access    mtm.Access
	claim     Claim
	sees      []*modelWriter
	committed bool // on its own node
}

func (u *modelWriter) misses(t *modelWriter) bool {
	return u != t && meet(u.access.Reads, t.access.Writes) && !slices.Contains(u.sees, t)
}

func (u *modelWriter) precedes(t *modelWriter) bool {
	return u.misses(t) || slices.Contains(t.sees, u) && meet(u.access.Writes, t.access.Reads)
}

type modelReport struct {
	steps int
	since uint64
	at    Time
	sees  []*modelWriter
}

type model struct {
	Checker
	writers    []*modelWriter
	next, mark uint64
	hidesPivot bool
}

func (m *model) advance(w *modelWriter) {
	if w.step >= finished {
		return
	}
	switch w.step++; w.step {
	case claimed:
		m.next++
		w.seq, w.claim.From = m.next, gid(m.next+1)
		for _, t := range m.writers {
			if t.step == claimed {
				w.claim.Also = append(w.claim.Also, t.seq)
			} else if t.step >= prepared && w.misses(t) && !m.hidesPivot {
				w.claim.From.Seq = min(w.claim.From.Seq, t.seq)
			}
		}
	case arrived:
		m.Arrive(gid(w.seq))
	case admitted:
		if w.committed = m.Admit(gid(w.seq), w.access, &w.claim); !w.committed {
			w.step = refused
			m.Decided(gid(w.seq), false)
		}
	case decided:
		m.Decided(gid(w.seq), true)
	case finished:
		m.mark++
		m.Finished(gid(w.seq), m.mark)
	default:
	}
}

// read takes the next step of a report, and reports whether it has passed.
func (m *model) read(r *modelReport) (ok bool) {
	switch r.steps++; r.steps {
	case 1:
		r.since = m.mark
	case 2:
		r.sees = slices.DeleteFunc(slices.Clone(m.writers), func(w *modelWriter) bool { return w.step != visible && w.step != finished })
	case 3:
		if r.at, ok = m.Snapshot(r.since); !ok {
			r.steps++
		}
	case 4:
		return m.Report(r.at)
	}
	return false
}

// play returns how many reports have passed, and how many of them have seen a writer without one that precedes it.
func play(seed uint64, hidesPivot bool) (passed, wrong int) {
	random, m := rand.New(rand.NewPCG(seed, 0)), model{hidesPivot: hidesPivot}
	letter := func() []mtm.TableName { return tables(string(rune('a' + random.IntN(3)))) }
	var open, good []*modelReport
	for range 5 {
		sees := slices.DeleteFunc(slices.Clone(m.writers), func(w *modelWriter) bool { return !w.committed })
		m.writers, open = append(m.writers, &modelWriter{access: mtm.Access{Reads: letter(), Writes: letter()}, sees: sees}), append(open, &modelReport{})
		for range random.IntN(40) {
			if r := open[random.IntN(len(open))]; random.IntN(3) > 0 {
				m.advance(m.writers[random.IntN(len(m.writers))])
			} else if m.read(r) {
				good = append(good, r)
			}
		}
	}
	for range finished {
		for _, w := range m.writers {
			m.advance(w)
		}
	}
	for _, r := range good {
		if slices.ContainsFunc(m.writers, func(u *modelWriter) bool {
			return u.committed && !slices.Contains(r.sees, u) && slices.ContainsFunc(r.sees, u.precedes)
		}) {
			wrong++
		}
	}
	return len(good), wrong
}

func TestNoReportSeesAWriterWithoutThoseBeforeIt(t *testing.T) {
	var passed, planted int
	for seed := range uint64(20000) {
		good, wrong := play(seed, false)
		require.Zero(t, wrong, "seed %d", seed)
		_, found := play(seed, true)
		passed, planted = passed+good, planted+found
	}
	require.Greater(t, passed, 10000)
	require.Positive(t, planted, "the model cannot see a hidden pivot")
}
