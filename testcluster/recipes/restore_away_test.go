package recipes

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// archived is a cluster whose node 1 archives its WAL, and has a base backup.
type archived struct {
	*recipe
	restores int
}

func TestARestoreNeedsATimeAtWhichTheNodeWasOnline(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 3, QuickRejoin: true, Settings: []string{"archive_mode=on", "archive_command=true"}})
	a, n := &archived{recipe: openShell(t, c)}, c.Node(1)
	a.sh("mkdir -m 777 wal sockets")
	a.ask("-h db1 -p 5432", fmt.Sprintf("ALTER SYSTEM SET archive_command = 'cp %%p %s/wal/%%f'; SELECT pg_reload_conf()", a.dir))
	n.Psql("CREATE TABLE pay (id serial PRIMARY KEY)")
	a.sh(fmt.Sprintf("sudo -u postgres pg_basebackup -d '%s' -D base -c fast", n.PgURL()))

	drain := func(args string) func() { return func() { a.sh("mtmctl drain 1" + args) } }
	away := map[string]string{}
	for _, way := range []struct {
		name         string
		leave, enter func()
	}{
		{"drained", drain(""), drain(" --undo")},
		{"killed", n.KillMtmd, func() { n.StartMtmd() }},
		{"cut off", func() { c.Partition("1/2,3") }, c.Heal},
		{"frozen", n.FreezeMtmd, n.ThawMtmd},
	} {
		way.leave()
		away[way.name] = a.payWithoutNode1()
		way.enter()
		c.WaitOnline()
	}
	a.awaitConfirmations()
	n.KillMtmd()
	a.payWithoutNode1()
	last := a.ask("-h db1 -p 5432", "SELECT pg_walfile_name(pg_switch_wal())")
	require.Eventually(t, func() bool { return a.ask("-h db1 -p 5432", "SELECT last_archived_wal FROM pg_stat_archiver") == last }, time.Minute, 50*time.Millisecond)

	for name, target := range away {
		out, code := a.try(a.restore(target) + " --yes")
		require.Equal(t, 4, code, "%s: %s", name, out)
		require.Contains(t, out, "node 1 was not online at the recovery target", name)
	}
	finish := a.restore("")
	out, code := a.try(finish + " --yes")
	require.Equal(t, 4, code, "the end of the archive: %s", out)
	whole := regexp.MustCompile(` to ([-0-9 :.+]+)\. Restore again`).FindStringSubmatch(out)
	require.NotNil(t, whole, out)
	a.sh(finish + " --yes --accept-missing-commits")

	a.sh(a.restore(whole[1]) + " --yes")
	require.Equal(t, "4", a.ask(fmt.Sprintf("-h %s/sockets -p %d -U %s", a.dir, a.restores, a.owner()), "SELECT count(*) FROM pay"))
}

// payWithoutNode1 commits a row that node 1 lacks, and returns a time after that.
func (a *archived) payWithoutNode1() string {
	a.c.Node(2).WaitFor("a generation without node 1", func(s testcluster.Status) bool { return s.Status == "online" && !slices.Contains(s.GenMembers, 1) })
	a.c.Node(2).Psql("INSERT INTO pay DEFAULT VALUES")
	return a.c.Node(2).Psql("SET DateStyle = ISO; SELECT now() FROM pg_sleep(0.6)") // a shorter freeze is within the bound that the manual gives
}

// awaitConfirmations waits until the last period is long enough to be named.
func (a *archived) awaitConfirmations() {
	require.Eventually(a.t, func() bool {
		const sql = "SELECT witness IS NOT NULL AND confirmed - began > '500 ms' AND now() < confirmed + lasts FROM mtm.online ORDER BY period DESC LIMIT 1"
		return a.ask("-h db1 -p 5432", sql) == "t"
	}, time.Minute, 100*time.Millisecond)
}

func (a *archived) owner() string { return a.ask("-h db2 -p 5432", "SELECT session_user") }

// restore starts a promoted copy of the backup, and returns the command that finishes it. An empty target is the end of the archive.
func (a *archived) restore(target string) string {
	a.restores++
	data, pgCtl := fmt.Sprint("restored", a.restores), testcluster.Program(a.c.Node(1).Info().PgBin, "pg_ctl")
	a.t.Cleanup(func() {
		stop := exec.CommandContext(context.Background(), filepath.Join(a.dir, "bin", "sudo"), "-u", "postgres", pgCtl, "-D", data, "-m", "immediate", "stop")
		stop.Dir = a.dir
		if out, err := stop.CombinedOutput(); err != nil {
			a.t.Errorf("stop the restored server: %v: %s", err, out)
		}
	})
	a.sh(fmt.Sprintf(`cp -a base %[1]s && sudo -u postgres touch %[1]s/recovery.signal
cat >> %[1]s/postgresql.auto.conf <<'END'
restore_command = 'cp %[2]s/wal/%%f %%p'
recovery_target_time = '%[3]s'
recovery_target_action = promote
archive_mode = off
hot_standby = off
listen_addresses = ''
unix_socket_directories = '%[2]s/sockets'
port = %[4]d
END
sudo -u postgres %[5]s -D %[1]s -l %[1]s.log -w -t 120 start`, data, a.dir, target, a.restores, pgCtl))
	url := fmt.Sprintf("host=%s/sockets port=%d user=%s dbname=shop", a.dir, a.restores, a.owner())
	require.Eventually(a.t, func() bool {
		_, code := a.try("psql '" + url + "' -c ''")
		return code == 0
	}, time.Minute, 100*time.Millisecond)
	return "mtmctl finish-restore --url '" + url + "'"
}
