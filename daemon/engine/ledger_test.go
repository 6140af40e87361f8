package engine

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

var gid = mtm.GID{Origin: 2, Gen: 1, Seq: 7}

type memory map[string][]byte

func (m memory) Get(key string) ([]byte, error)     { return m[key], nil }
func (m memory) Put(key string, value []byte) error { m[key] = value; return nil }

// standing is a journal that says the same of every transaction.
type standing coordinator.Standing

func (s standing) Standing(mtm.GID) coordinator.Standing { return coordinator.Standing(s) }

func (s standing) Presumed(prepared []mtm.GID) []mtm.GID {
	if s.Standing(gid) == coordinator.StandingPresumed && !slices.Contains(prepared, gid) {
		return []mtm.GID{gid}
	}
	return nil
}

func newLedger(state memory) (*Ledger, *[]string) {
	var incidents []string
	return NewLedger(state, func(text string) { incidents = append(incidents, text) }, slog.New(slog.DiscardHandler)), &incidents
}

// play takes one event for each letter. The state machine orders: C commit, A abort, V recovery. PostgreSQL does: c commit, a rollback,
// u commit of the user's transaction, m finds nothing to commit, when the WAL ends after the rest of the story. The digit repeats an end.
func play(l *Ledger, story string) {
	for i, event := range story {
		lsn := mtm.LSN(i + 1)
		switch event {
		case 'C', 'A':
			l.Ordered(gid, event == 'C')
		case 'V':
			l.Recovers(gid)
		case 'c', 'a', 'u':
			l.Ended(mtm.Ended{GID: gid, Commit: event != 'a', User: event == 'u', LSN: lsn})
		case 'm':
			l.Missing(gid, mtm.LSN(len(story)))
		case '2':
			l.Ended(mtm.Ended{GID: gid, LSN: 2})
		}
		l.settle(lsn)
	}
}

func TestOnlyContradictionsAreIncidents(t *testing.T) {
	for story, incidents := range map[string]int{
		"Cc": 0, "Aa": 0, "Ccu": 0,
		"AaCc": 0, "ACac": 0, // an apply was tried again
		"AaCmc": 0, "AaCc2m": 0, // and the answer to its commit was lost
		"CAc": 0, "AaVu": 0,
		"aA": 0, "cCm": 0, // by hand, as the cluster did
		"aCm": 1, "Cma": 1, "AaCm": 1, "cA": 1, "Ac": 1, "uA": 1, "Au": 1,
	} {
		l, got := newLedger(memory{})
		play(l, story)
		require.Len(t, *got, incidents, story)
	}
}

func TestStartChecksTheJournalAgainstTheSlot(t *testing.T) {
	type result struct{ held, presumed, incidents int }
	for s, want := range map[coordinator.Standing][2]result{ // after a rollback, and after a commit
		coordinator.StandingClosed:    {},
		coordinator.StandingUnheard:   {{}, {incidents: 1}},
		coordinator.StandingUndecided: {{}, {held: 1}},
		coordinator.StandingPresumed:  {{held: 1}, {presumed: 1}},
		coordinator.StandingCommitted: {{incidents: 1}, {}},
		coordinator.StandingAborted:   {{}, {incidents: 1}},
	} {
		for i, commit := range []bool{false, true} {
			l, got := newLedger(memory{})
			held, presumed, err := l.Start(1, standing(s), nil, []mtm.Ended{{GID: gid, LSN: 1}, {GID: gid, Commit: commit, LSN: 2}})
			require.NoError(t, err)
			l.settle(0)
			require.Equal(t, want[i], result{len(held), len(presumed), len(*got)}, "standing %d, commit %t", s, commit)
		}
	}
}

func TestAnOwnCommitThatTheJournalLacksCountsIfItHasChanges(t *testing.T) {
	l, got := newLedger(memory{})
	_, _, err := l.Start(gid.Origin, standing(coordinator.StandingUnheard), nil, []mtm.Ended{{GID: gid, Commit: true, LSN: 1}})
	require.NoError(t, err)
	play(l, "A")
	require.Empty(t, *got)
	l.Captured(gid)
	l.settle(0)
	require.Len(t, *got, 1)
}

func TestAnAnnouncementThatWasCommittedBeforeTheStartStaysSo(t *testing.T) {
	for _, story := range []string{"Au", "uA"} {
		l, got := newLedger(memory{})
		_, _, err := l.Start(gid.Origin, standing(coordinator.StandingClosed), nil, []mtm.Ended{{GID: gid, Commit: true, LSN: 1}})
		require.NoError(t, err)
		play(l, story)
		require.Empty(t, *got, story)
	}
}

func TestAnEndByHandOutlastsRestarts(t *testing.T) {
	state := memory{}
	l, got := newLedger(state)
	play(l, "a")
	for range 2 {
		l, got = newLedger(state)
		held, _, err := l.Start(1, standing(coordinator.StandingPresumed), nil, nil)
		require.NoError(t, err)
		require.Equal(t, []mtm.GID{gid}, held)
		l.settle(0)
	}
	play(l, "Cm")
	require.Len(t, *got, 1)
}

func TestPresumedCommitsAreConfirmedByOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for outcome, incidents := range map[string]int{coordinator.OutcomeCommitted: 0, coordinator.OutcomeAborted: 1} {
			l, got := newLedger(memory{})
			answers := []string{"", coordinator.OutcomeInProgress, outcome}
			require.NoError(t, l.Confirm(t.Context(), []mtm.GID{gid}, func(context.Context, mtm.GID) (answer string) {
				answer, answers = answers[0], answers[1:]
				return answer
			}))
			require.Empty(t, answers)
			require.Len(t, *got, incidents)
		}
	})
}

// TestAPrepareThatIsRepeatedLate: the log may show the commit of an announcement before capture repeats its PREPARE.
func TestAPrepareThatIsRepeatedLate(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		l, incidents := newLedger(memory{})
		l.Ordered(gid, true)
		l.Ended(mtm.Ended{GID: gid, Commit: true, LSN: 1, Elsewhere: elsewhere})
		l.Ordered(gid, false)
		l.Ended(mtm.Ended{GID: gid, User: true, Commit: true, LSN: 2, Elsewhere: elsewhere})
		l.settle(2)
		require.Empty(t, *incidents, "beside the home: %t", elsewhere)
	}
}
