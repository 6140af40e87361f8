package recipes

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
)

// awaitOutput repeats a command until it prints all of texts.
func awaitOutput(m *recipe, command string, texts ...string) (out string) {
	m.t.Helper()
	for _, text := range texts {
		require.Eventually(m.t, func() bool {
			if !strings.Contains(out, text) {
				out, _ = m.try(command)
			}
			return strings.Contains(out, text)
		}, 2*time.Minute, 2*time.Second, "%s: %s", command, text)
	}
	return out
}

func showOn(node int, name string) string {
	return fmt.Sprintf(`psql -h db%d -p 5432 -Atc "SHOW %s"`, node, name)
}

func pendingRestart(m *recipe) []int {
	var report struct {
		Nodes []int `json:"pending_restart"`
	}
	require.NoError(m.t, json.Unmarshal([]byte(m.sh("mtmctl config show --output json")), &report))
	return report.Nodes
}

func refusedSettingsChangeNothing(m *recipe) {
	for _, bad := range []string{"fsync=false", "max_connections=20", "timezone=UTC --on 2"} {
		requireExit(m, "mtmctl config set work_mem=7MB "+bad, 4, strings.Split(bad, "=")[0])
	}
	requireExit(m, "mtmctl config reset wrok_mem", 1, "no node has a setting")
	requireExit(m, "mtmctl config set work_mem=7MB --dry-run", 0, "would be '7MB'")
	requireExit(m, "mtmctl config", 0, "has set nothing")
}

func settingsReachAnAbsentNode(m *recipe) {
	t, n := m.t, m.c.Node(3)
	n.StopMtmd()
	awaitMembers(m.c, 1, 2)
	m.sh("mtmctl config set work_mem=33MB --on 3")
	requireExit(m, "mtmctl config set app.key=hunter2 timezone=Asia/Tokyo", 0, "node 3 gets the cluster's settings when it is back")
	n.StartMtmd()
	awaitOutput(m, showOn(3, "timezone"), "Asia/Tokyo")
	awaitMembers(m.c, 1, 2, 3)
	require.Equal(t, "33MB\n", m.sh(showOn(3, "work_mem")))
	require.Equal(t, "hunter2\n", m.sh(showOn(3, "app.key")))
	m.sh("mtmctl config reset work_mem")
	require.Equal(t, "4MB\n", m.sh(showOn(3, "work_mem")))
	first := m.c.Node(1).Info()
	requireExit(m, fmt.Sprintf("grep -rl hunter2 %s/pg_wal %s", first.PgData, first.MtmdLog), 1, "")
}

func changesByHandAreNamed(m *recipe) {
	m.sh("mtmctl switchover 2")
	requireExit(m, `PGOPTIONS="-c mtm.route=leader" psql -h db1 -p 5433 -c "ALTER SYSTEM RESET geqo_effort"`, 0, "has changed only node 2")
	m.sh(`psql -h db2 -p 5432 -c "ALTER SYSTEM SET timezone = 'Europe/Rome'"`)
	requireExit(m, `psql -h db2 -p 5433 template1 -c "ALTER SYSTEM SET fsync = off"`, 0, "mtmctl config")
	m.sh(`psql -h db2 -p 5432 -c "ALTER SYSTEM SET wal_level = replica" -c "ALTER SYSTEM SET app.key = hunter3" -c "SELECT pg_reload_conf()"`)
	out := awaitOutput(m, "mtmctl status", "TimeZone: 'Asia/Tokyo' on nodes 1", "differ in the setting app.key", "fsync = off",
		"after a restart: wal_level = replica", "timezone is not as mtmctl config has set it", "waits for a restart")
	require.NotContains(m.t, out, "hunter")
	requireExit(m, "mtmctl verify", 0, "setting: TimeZone")
	requireExit(m, "mtmctl config show", 0, "should be 'Asia/Tokyo'")
	m.sh("mtmctl config reset fsync wal_level app.key; mtmctl config set timezone=Asia/Tokyo")
	require.Equal(m.t, "Asia/Tokyo\n", m.sh(showOn(2, "timezone")))
	require.Eventually(m.t, func() bool { out, _ := m.try("mtmctl status"); return !strings.Contains(out, "fsync") }, time.Minute, time.Second)
}
