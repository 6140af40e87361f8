package schema

import (
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/sql/channel"
)

// TestAdministratorsHaveTheDaemonDoThings: an argument of any length and alphabet arrives, the end is waited for, an error comes with
// all its parts; and only an administrator's request reaches the daemon.
func TestAdministratorsHaveTheDaemonDoThings(t *testing.T) {
	testsize.Long(t)
	conn, daemon := announced(t)
	begun, polls := []string{}, 0
	report := &mtm.Error{Code: "55000", Msg: "no " + strings.Repeat("x", 500), Detail: "détail", Hint: `a "hint"`}
	var mu sync.Mutex
	answering(t, daemon, func(r channel.Request) (any, *mtm.Error) {
		mu.Lock()
		defer mu.Unlock()
		switch r.Kind {
		case channel.AddNode, channel.DropNode:
			begun, polls = append(begun, requestText(r)), 0
		case channel.Progress:
			switch polls++; {
			case polls < 3:
				return channel.JobState{Text: "so far " + strconv.Itoa(polls)}, nil
			case strings.HasPrefix(begun[len(begun)-1], "add_node "):
				return channel.JobState{Done: true, Text: "4"}, nil
			case begun[len(begun)-1] == "drop_node 3":
				return channel.JobState{Done: true}, nil
			case begun[len(begun)-1] == "drop_node 4":
				return channel.JobState{Done: true, Text: "but beware"}, nil
			}
			return nil, report
		}
		return nil, nil
	})
	for _, name := range []string{"h:1", strings.Repeat("ä", 18), strings.Repeat("long.", 60) + ":7001"} {
		require.Equal(t, []string{"4"}, query(t, conn, "SELECT mtm.add_node('4="+name+"')"))
		mu.Lock()
		last := begun[len(begun)-1]
		mu.Unlock()
		require.Equal(t, `add_node "4=`+name+`"`, last)
	}
	require.Equal(t, []string{""}, query(t, conn, "SELECT mtm.drop_node(3)"))
	require.Equal(t, []string{""}, query(t, conn, "SELECT mtm.drop_node(4)"))
	_, err := conn.Exec(testContext(t), "SELECT mtm.drop_node(5)")
	var pg *pgconn.PgError
	require.ErrorAs(t, err, &pg)
	require.Equal(t, []string{"55000", "no " + strings.Repeat("x", 500), "détail", `a "hint"`}, []string{pg.Code, pg.Message, pg.Detail, pg.Hint})
	mu.Lock()
	report = &mtm.Error{Code: "22023", Msg: "plain"}
	mu.Unlock()
	_, err = conn.Exec(testContext(t), "SELECT mtm.drop_node(5)")
	require.ErrorAs(t, err, &pg)
	require.Equal(t, []string{"22023", "plain", "", ""}, []string{pg.Code, pg.Message, pg.Detail, pg.Hint})

	_, err = conn.Exec(testContext(t), "DROP ROLE IF EXISTS helper_adm, nobody_adm; CREATE ROLE helper_adm LOGIN IN ROLE mtm_admin; CREATE ROLE nobody_adm LOGIN")
	require.NoError(t, err)
	helper, nobody := connectWith(t, conn.Config().Database, "helper_adm"), connectWith(t, conn.Config().Database, "nobody_adm")
	require.Equal(t, []string{""}, query(t, helper, "SELECT mtm.drop_node(3)"))
	for _, sql := range []string{"SELECT mtm.drop_node(3)", "SELECT mtm.add_node('4=h:1')", "SELECT mtm.run_job('drop_node', '3')"} {
		_, err = nobody.Exec(testContext(t), sql)
		requireCode(t, err, "42501")
	}
	mu.Lock()
	n := len(begun)
	mu.Unlock()
	forged, err := nobody.Exec(testContext(t), "SET application_name = 'mtm?1 00000000-0000-0000-0000-000000000000'")
	require.NoError(t, err, forged)
	mustExec(t, helper, askOutcome) // the forged one has been looked at by then
	mu.Lock()
	require.Len(t, begun, n)
	mu.Unlock()
}
