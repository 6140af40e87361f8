package executor

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDirectReadersAreNoticedAtOnce(t *testing.T) {
	d, now := DirectReaders{Proxied: func(pid int32) bool { return pid == 7 }}, time.Now()
	for _, step := range []struct {
		why                        string
		after                      time.Duration
		logins, standbys, sessions string
		absent                     bool
	}{
		{"logins since the last list", 0, "5", "", "7", false},
		{"only the gateway's", listEvery, "5", "", "7", true},
		{"nothing new", 0, "5", "", "7", true},
		{"a login between two lists", 0, "6", "", "7 8", false},
		{"it is listed", 0, "6", "", "7 8", false},
		{"and stays", listEvery, "6", "", "7 8", false},
		{"it has left", listEvery, "6", "", "7", true},
		{"a script that logs in for each statement", listEvery, "9", "", "7", false},
		{"it is over", listEvery, "9", "", "7", true},
		{"a synchronous standby", 0, "9", "s1", "7", false},
	} {
		now = now.Add(step.after)
		sql, row := d.question(now), [][]byte{[]byte(step.logins), []byte(step.standbys)}
		if strings.Contains(sql, listSQL) {
			row = append(row, []byte(step.sessions))
		}
		require.Equal(t, step.absent, sql != "" && d.absent(now, row), step.why)
	}
}
