package conventions

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/proto"
	"mtm/sql/schema"
)

func TestTableOfFormatsHasTheVersionsOfTheCode(t *testing.T) {
	var newest byte
	for version := range byte(100) {
		record, err := proto.AppendRecord(nil, mtm.RecCheckpointEnd{})
		require.NoError(t, err)
		record[0] = version
		if _, err := proto.ParseRecord(record); err == nil {
			newest = version
		}
	}
	require.Contains(t, readDoc(t, "docs/upgrade.md"), fmt.Sprintf("\n| this one | %d | %d | ", newest, schema.SchemaVersion))
}
