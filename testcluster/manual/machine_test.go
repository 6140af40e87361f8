package manual

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// standIns are the commands that would change the real machine, as functions of bash. systemctl leaves its orders to machine.shell.
const standIns = `
useradd() { :; }
runuser() { shift 3; "$@"; }
install() { if [ "$1" = -o ]; then shift 2; fi; command install "$@"; }
editor() { printf %s "$EDITED" > "$1"; }
systemctl() { echo "$*" >> "$ROOT/systemctl"; }
`

// machine is one of db1 to db4.
type machine struct {
	*site
	id   int
	root string
	mtmd *exec.Cmd
}

func (s *site) newMachine(id int) *machine {
	m := &machine{site: s, id: id, root: filepath.Join(s.dir, fmt.Sprint("db", id))}
	for _, dir := range []string{"etc/systemd/system", "usr/bin", "var/lib/mtm", "var/run/postgresql", "var/lib/postgresql"} {
		require.NoError(s.t, os.MkdirAll(m.path(dir), 0o755))
		if s.postgres != nil && strings.HasSuffix(dir, "postgresql") {
			require.NoError(s.t, os.Chown(m.path(dir), int(s.postgres.Uid), int(s.postgres.Gid)))
		}
	}
	s.t.Cleanup(func() {
		m.stopMtmd(syscall.SIGKILL)
		if s.t.Failed() {
			s.t.Logf("--- log of db%d:\n%s", id, m.read("log"))
		}
	})
	return m
}

func (m *machine) path(name string) string { return filepath.Join(m.root, name) }

func (m *machine) read(name string) string {
	text, err := os.ReadFile(m.path(name))
	require.NoError(m.t, err)
	return string(text)
}

// substitutions are the pairs of old and new text for this machine.
func (m *machine) substitutions() []string {
	pairs := append(m.site.substitutions(), "0.0.0.0", m.address(m.id), "127.0.0.1", m.address(m.id))
	for _, dir := range []string{"/etc/", "/usr/bin/", "/var/lib/", "/var/run/"} {
		pairs = append(pairs, dir, m.root+dir)
	}
	return pairs
}

// shell runs a block that the page shows for db1.
func (m *machine) shell(block string) {
	m.t.Helper()
	block = strings.NewReplacer(append(m.substitutions(), "node-1", fmt.Sprint("node-", m.id))...).Replace(block)
	out, code := m.bash(standIns+block, "ROOT="+m.root, "EDITED="+m.edited(), "PATH="+m.path("usr/bin")+":"+os.Getenv("PATH"))
	require.Zero(m.t, code, "db%d:\n%s\n%s", m.id, block, out)
	for order := range strings.Lines(m.read("systemctl")) {
		if order != "daemon-reload\n" {
			require.Contains(m.t, []string{"enable --now mtmd\n", "restart mtmd\n"}, order)
			m.stopMtmd(syscall.SIGTERM)
			m.startMtmd()
		}
	}
	require.NoError(m.t, os.Remove(m.path("systemctl")))
}

// edited is packaging/mtmd.toml as the operator of this machine leaves it.
func (m *machine) edited() string {
	text, err := os.ReadFile(filepath.Join(m.dir, "packaging/mtmd.toml"))
	require.NoError(m.t, err)
	own := regexp.MustCompile(`(?m)(^node_id += |"db|node-)1`).ReplaceAllString(string(text), fmt.Sprint("${1}", m.id))
	return strings.NewReplacer(m.substitutions()...).Replace(own)
}

// unit is a setting of the installed unit.
func (m *machine) unit(key string) string {
	found := regexp.MustCompile(`(?m)^` + key + `=(.*)$`).FindStringSubmatch(m.read("etc/systemd/system/mtmd.service"))
	require.NotNil(m.t, found, key)
	return strings.NewReplacer(m.substitutions()...).Replace(found[1])
}

func (m *machine) startMtmd() {
	words := strings.Fields(m.unit("ExecStart"))
	m.mtmd = m.start(exec.Command(words[0], words[1:]...), nil, syscall.SIGKILL)
	m.await("mtmd's peer port", func() bool { return listens(m.address(m.id) + m.ports[":7433"]) })
}

func (m *machine) stopMtmd(sig syscall.Signal) {
	if m.mtmd != nil {
		_ = m.mtmd.Process.Signal(sig)
		_ = m.mtmd.Wait()
		m.mtmd = nil
	}
}

// start runs a server, which gets the signal last if the test's process dies.
func (m *machine) start(cmd *exec.Cmd, as *syscall.Credential, last syscall.Signal) *exec.Cmd {
	log, err := os.OpenFile(m.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	require.NoError(m.t, err)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = m.root, environment(), log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as, Pdeathsig: last}
	require.NoError(m.t, cmd.Start())
	require.NoError(m.t, log.Close())
	return cmd
}

const (
	pgData   = "var/lib/postgresql/data"
	peerLine = "local all all peer\n"
)

// setUpPostgres does the page's first step on a new PostgreSQL.
func (m *machine) setUpPostgres(sql, hbaLine string) {
	m.asPostgres("", "initdb", "-D", m.path(pgData), "--no-sync", "--locale", "C", "-A", "peer")
	m.setHBA("")
	stop := m.startPostgres()
	m.sql(sql)
	m.setHBA(hbaLine)
	stop()
	m.t.Cleanup(m.startPostgres())
}

// setHBA writes Debian's lines, and between them the given one.
func (m *machine) setHBA(line string) {
	require.NoError(m.t, os.WriteFile(m.path(pgData+"/pg_hba.conf"), []byte("local all "+m.superuser+" peer\n"+line+peerLine), 0o600))
}

func (m *machine) startPostgres() (stop func()) {
	server := m.start(exec.Command(filepath.Join(m.pgBin, "postgres"), "-D", m.path(pgData), "-k", m.path("var/run/postgresql"), "-h", "", "-p", "5432"),
		m.postgres, syscall.SIGQUIT)
	m.await("PostgreSQL", func() bool {
		text, err := os.ReadFile(m.path(pgData + "/postmaster.pid"))
		return err == nil && strings.Contains(string(text), "\nready")
	})
	return func() {
		require.NoError(m.t, server.Process.Signal(syscall.SIGINT))
		require.NoError(m.t, server.Wait())
	}
}

// sql runs statements as PostgreSQL's own superuser, on a direct connection.
func (m *machine) sql(text string) {
	m.t.Helper()
	m.asPostgres(text, "psql", "-X", "-v", "ON_ERROR_STOP=1", "-h", m.path("var/run/postgresql"), "-p", "5432", "-U", m.superuser, "postgres")
}

func (m *machine) asPostgres(input, program string, args ...string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, testcluster.Program(m.pgBin, program), args...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.SysProcAttr = m.root, environment(), strings.NewReader(input), &syscall.SysProcAttr{Credential: m.postgres}
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "db%d: %s\n%s", m.id, input, out)
}

// postgresUser is who runs PostgreSQL, which refuses root; nil: the user of the test.
func postgresUser(t *testing.T) (name string, as *syscall.Credential) {
	u, err := user.Current()
	require.NoError(t, err)
	if os.Geteuid() != 0 {
		return u.Username, nil
	}
	u, err = user.Lookup("postgres")
	require.NoError(t, err)
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	require.NoError(t, err)
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	require.NoError(t, err)
	return u.Username, &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}
