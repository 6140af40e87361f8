package engine

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

func TestSlowHistoryLogsEachChangeOnce(t *testing.T) {
	var out strings.Builder
	h, now := &slowHistory{log: slog.New(slog.NewTextHandler(&out, nil))}, time.Now()
	all, rest := mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2)
	slow := []mtm.Slowness{{Node: 3, Symptom: mtm.SlowJournal, Millis: 420, Others: 3}}
	for _, step := range []struct {
		members mtm.NodeSet
		slow    []mtm.Slowness
		absent  []mtm.Absence
		want    string
	}{
		{all, slow, nil, "it is slow.*journal takes 420 ms"},
		{all, nil, nil, "it is no longer slow"},
		{rest, nil, []mtm.Absence{{Node: 3, Millis: 1990}}, "it is kept out because it was lost repeatedly; it may return in 2 s"},
		{all, nil, nil, "it is a member again"},
		{all, slow, nil, "it is slow"},
		{rest, nil, nil, "it was excluded while it was slow.*420 ms"},
		{all, nil, nil, "it is a member again"},
		{rest, nil, []mtm.Absence{{Node: 3, Millis: 8000, Slow: slow[0]}}, "it is kept out.*420 ms.*in 8 s"},
	} {
		out.Reset()
		for range 3 {
			now = now.Add(slowLingers)
			h.note(now, coordinator.Status{ID: 1, Generation: mtm.Generation{Members: step.members, Configured: all}, Slow: step.slow, Absent: step.absent})
		}
		require.Regexp(t, "^.*node 3: "+step.want+".*event=warning\n$", out.String())
	}
}

func TestClientsOfAKeptOutNodeAreToldWhy(t *testing.T) {
	e := New(Config{NodeID: 3})
	s := coordinator.Status{ID: 3, Status: mtm.StatusCatchup, Donor: 1, Behind: 7}
	e.onCounted(s)
	s.Absent = []mtm.Absence{{Node: 3, Millis: 4000}}
	e.onCounted(s)
	require.Regexp(t, "^It is kept out .* in 4 s", e.Refusal().Detail)
	s.Absent = nil
	e.onCounted(s)
	require.Equal(t, "It is 7 bytes behind.", e.Refusal().Detail)
}
