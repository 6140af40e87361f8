package releases_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/daemon/events"
	"mtm/daemon/health/repair"
	"mtm/internal/testutil/releases"
)

func TestEventsAndIncidentsOpenWhole(t *testing.T) {
	releases.Each(t, func(t *testing.T, r releases.Release) {
		if r.Events == 0 {
			return
		}
		dir, quiet := r.UnpackFiles(t, releases.DataDir, "events.jsonl", "incidents.json"), slog.New(slog.DiscardHandler)
		history, incidents := events.Open(dir, 1, quiet), repair.OpenIncidents(dir, quiet)
		defer history.Close()

		lines := strings.Split(strings.TrimSpace(r.Read(t, releases.DataDir+"/events.jsonl")), "\n")
		require.Regexp(t, fmt.Sprintf(`^\{"format":%d\b`, r.Events), lines[0])
		require.Len(t, history.All(), len(lines)-1)
		for i, event := range history.All() {
			requireJSON(t, lines[i+1], event)
		}

		var stored struct {
			Last string    `json:"last"`
			At   time.Time `json:"at"`
		}
		require.NoError(t, json.Unmarshal([]byte(r.Read(t, releases.DataDir+"/incidents.json")), &stored))
		require.Contains(t, stored.Last, "public.keyless")
		require.True(t, incidents.Bypassed())
		require.Len(t, incidents.Problems(), 1)
		require.Regexp(t, "^a write ", incidents.Problems()[0].Message)
		require.Contains(t, incidents.Problems()[0].Message, stored.At.Format(time.RFC3339)+": "+stored.Last)
	})
}
