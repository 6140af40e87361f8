package ownport

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRulesAreNarrowedInPlace(t *testing.T) {
	const original = "# first\nhost \"a b\", c\tall \\\n 10.0.0.0 255.0.0.0 md5 # why\r\nhost all app all md5 " + KeepMark + "\nhost all all all md5"
	privileged := []string{directGroup, "postgres"}
	text, added := narrowed(original, map[int]narrowing{2: {users: privileged}, 4: {users: privileged}, 5: {users: privileged, databases: []string{"cron", "crm"}}})
	require.Equal(t, []string{
		`host "a b", c +mtm_direct,postgres 10.0.0.0 255.0.0.0 md5 # why`, "host all +mtm_direct,postgres all md5", "host cron,crm all all md5",
	}, added)
	require.Equal(t, original, restored(text))

	text, added = narrowed(text, map[int]narrowing{7: {users: privileged, databases: []string{"cron"}}}) // crm is replicated now
	require.Equal(t, []string{"host cron all all md5"}, added)
	require.NotContains(t, text, "crm")
	require.Equal(t, original, restored(text))
}

func FuzzNarrowingCanBeUndone(f *testing.F) {
	f.Add("host all all \\\nall md5\nhost a b c d", 1)
	f.Fuzz(func(t *testing.T, original string, line int) {
		if strings.Contains(original, "# mtm: ") {
			t.Skip("the text has the comment by which narrowing marks its own lines")
		}
		text, _ := narrowed(original, map[int]narrowing{line: {users: []string{"postgres"}, databases: []string{"cron"}}})
		require.Equal(t, original, restored(text))
	})
}
