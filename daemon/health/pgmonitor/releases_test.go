package pgmonitor

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/journal"
	"mtm/internal/testutil/releases"
	"mtm/sql/schema"
)

// TestMarksOfReleasesOpenWhole also requires that each mark tells its own PostgreSQL from an older copy.
func TestMarksOfReleasesOpenWhole(t *testing.T) {
	releases.Each(t, func(t *testing.T, r releases.Release) {
		text, err := journal.Peek(r.UnpackFiles(t, releases.DataDir, "state.db"), "postgres")
		require.NoError(t, err)
		var stored struct {
			Format                              int
			Life, Record, Waived, Timeline, LSN uint64
			Clean                               bool
			SystemIdentifier                    string `json:"system_identifier"` // not read: the record of the cluster has it too
		}
		fields := json.NewDecoder(bytes.NewReader(text))
		fields.DisallowUnknownFields()
		require.NoError(t, fields.Decode(&stored))

		var n notes
		require.NoError(t, n.load(text))
		m := n.get()
		require.Equal(t, mark{Format: r.Note, Life: stored.Life, Record: stored.Record, Waived: stored.Waived,
			Timeline: stored.Timeline, LSN: stored.LSN, Clean: stored.Clean}, m)

		note, own := schema.JournalMark{ID: "journal", Life: m.Life, Record: m.Record}, server{timeline: m.Timeline, lsn: m.LSN}
		require.Empty(t, m.lacking(note, own, 1))
		if m.stamped() {
			note.Record--
		} else {
			own.lsn--
		}
		require.NotEmpty(t, m.lacking(note, own, 1))
	})
}
