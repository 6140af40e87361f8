package setup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
)

func hasSystemd() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// daemon is the name of this machine's program and of its unit.
func (m *Machine) daemon() string {
	if m.config.isReferee() {
		return "mtm-referee"
	}
	return "mtmd"
}

func (m *Machine) planService(ctx context.Context) {
	unit := m.daemon()
	systemctl := func(verb string) bool { return command("systemctl", verb, unit)(ctx) == nil }
	if m.o.Config != DefaultConfig || m.o.User != DefaultUser || !hasSystemd() || !systemctl("cat") {
		m.leave("no systemd unit fits this setup; unless it runs already, start as user %s: %s --config %s", m.o.User, unit, m.o.Config)
		return
	}
	if systemctl("is-active") {
		if len(m.config.added) > 0 {
			m.leave("mtmd reads the new settings when it starts; on one node at a time, run: systemctl restart %s", unit)
		}
		return
	}
	if dir := m.config.file("data_dir"); dir != defaultDataDir {
		m.keep("data_dir is %s: the unit needs ReadWritePaths=%[1]s (systemctl edit %s)", dir, unit)
	}
	if m.o.NoRestart || m.pg != nil && m.pg.awaitsRestart {
		m.leave("start mtmd: systemctl enable --now %s", unit)
		return
	}
	// With a journal, mtmd may read it for long, or refuse a new PostgreSQL and wait for reinit. It does not become ready meanwhile.
	if _, err := os.Stat(filepath.Join(m.config.file("data_dir"), "state.db")); err == nil && !m.config.isReferee() {
		m.addCommand(KindService, unit, "systemctl", "enable", "--now", "--no-block", unit)
		m.leave("mtmd starts with its old journal: see mtmctl status. If this PostgreSQL is new, run: mtmctl reinit %s", m.config.values["node_id"])
		return
	}
	m.addCommand(KindService, unit, "systemctl", "enable", "--now", unit)
}

// checkConfig lets the daemon beside this program, or in PATH, judge the configuration with the rights that it will have.
func (m *Machine) checkConfig(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	mtmd, err := exec.LookPath(filepath.Join(filepath.Dir(self), m.daemon()))
	if err != nil {
		if mtmd, err = exec.LookPath(m.daemon()); err != nil {
			m.leave("install %s, which is neither beside mtmctl nor in PATH", m.daemon())
			return nil
		}
	}
	owner, err := lookupAccount(m.o.User)
	if err != nil {
		return err
	}
	if err := owner.run(ctx, mtmd, "--check-config", "--config", m.o.Config); err != nil {
		return fmt.Errorf("%s --check-config, as user %s: %w", m.daemon(), m.o.User, err)
	}
	return nil
}

var (
	debianCluster = regexp.MustCompile(`^/etc/postgresql/(\d+)/(\w[^/]*)/postgresql\.conf$`)
	postgresUnit  = regexp.MustCompile(`(?m):/system\.slice/(?:[^/\n]+/)*(postgres[^/\n]*\.service)$`)
)

// restartCommand restarts the server with the given configuration file and /proc/PID/cgroup. It is nil for a server that is neither a cluster of
// Debian's nor a systemd unit of its own: whatever manages that one must restart it.
func restartCommand(configFile, cgroup string) []string {
	if unit := postgresUnit.FindStringSubmatch(cgroup); unit != nil {
		return []string{"systemctl", "restart", unit[1]}
	}
	if cluster := debianCluster.FindStringSubmatch(configFile); cluster != nil {
		return []string{"pg_ctlcluster", cluster[1], cluster[2], "restart"}
	}
	return nil
}
