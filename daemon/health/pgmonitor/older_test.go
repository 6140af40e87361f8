package pgmonitor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

func TestOlderJournal(t *testing.T) {
	was := schema.JournalMark{ID: "a", Life: 7, Record: 100}
	for name, c := range map[string]struct {
		now, was schema.JournalMark
		want     string
	}{
		"nothing is known":            {was, schema.JournalMark{}, ""},
		"the same place":              {was, was, ""},
		"further":                     {schema.JournalMark{ID: "a", Life: 8, Record: 101}, was, ""},
		"another journal":             {schema.JournalMark{ID: "b", Life: 8, Record: 101}, was, "data_dir /d holds another one, b"},
		"copied in an earlier life":   {schema.JournalMark{ID: "a", Life: 6, Record: 100}, was, "data_dir /d is an older copy"},
		"copied earlier in this life": {schema.JournalMark{ID: "a", Life: 7, Record: 99}, was, "ends at record 99 of start 7, and was at record 100 of start 7"},
	} {
		t.Run(name, func(t *testing.T) {
			err := reaches(c.now, c.was, "/d")
			if c.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.want)
			require.ErrorContains(t, err, "put the newest data_dir of this node back")
		})
	}
}
