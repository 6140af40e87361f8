package schema

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEventsFollowTheDaemonsList(t *testing.T) {
	conn, _ := announced(t)
	user := ordinary(t, conn)
	event := func(seq uint64, message string) Event {
		return Event{Seq: seq, Time: time.Unix(1_000_000_000, 0), Node: 2, Kind: "status", Severity: "notice", Message: message}
	}
	const read = `SELECT seq, extract(epoch FROM event_time)::int, node, kind, severity, message FROM mtm.events`
	require.NoError(t, PublishEvents(testContext(t), conn, []Event{event(1, "a"), event(2, "b")}, 0))
	require.NoError(t, PublishEvents(testContext(t), conn, []Event{event(2, "b"), event(3, `'); é\`)}, 2))
	mustExec(t, user, `SET search_path = ''; BEGIN READ ONLY ISOLATION LEVEL SERIALIZABLE`)
	require.Equal(t, []string{"2|1000000000|2|status|notice|b", `3|1000000000|2|status|notice|'); é\`}, query(t, user, read))
	mustExec(t, user, `COMMIT`)

	require.NoError(t, PublishEvents(testContext(t), conn, []Event{event(2, "anew")}, 0), "a daemon with another history")
	require.Equal(t, []string{"2|1000000000|2|status|notice|anew"}, query(t, user, read))
	_, err := user.Exec(testContext(t), `DELETE FROM mtm.event_state`)
	require.ErrorContains(t, err, "42501")
}
