package manual

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"
)

// standIns are functions of bash for the commands that would leave the machine.
const standIns = `
make() { [ "$*" = dist ] && cp -r "$DIST" dist; }
sudo() { (cd /; runuser -u "$2" -- "${@:3}"); }
scp() { local to=${!#}; cp "${@:1:$#-1}" "$HOME/../${to%:}/"; }
`

// exitCannotMount is how testdata/boot ends if the kernel denies a mount.
const exitCannotMount = 77

// machine is a namespace; see testdata/boot.
type machine struct {
	*site
	name    string
	home    string
	pid     int    // of its process 1
	exports string // the export commands so far
	answers string // the input of the next command; empty: y
}

func (s *site) boot(name string) *machine {
	m := &machine{site: s, name: name, home: filepath.Join(s.dir, name)}
	layers := m.home + "-layers"
	require.NoError(s.t, os.Mkdir(m.home, 0o700))
	require.NoError(s.t, os.Mkdir(layers, 0o755))
	cmd := exec.CommandContext(context.Background(), "testdata/boot", name, layers, s.hosts())
	// With Unshareflags, Go makes all mounts private first.
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	power, err := cmd.StdinPipe()
	require.NoError(s.t, err)
	console, err := cmd.StdoutPipe()
	require.NoError(s.t, err)
	if err := cmd.Start(); err != nil {
		s.t.Skipf("cannot create namespaces, which needs root: %v", err)
	}
	s.t.Cleanup(func() {
		_ = power.Close() // the kernel kills all processes of the namespace
		_ = cmd.Wait()
	})
	if line, _ := bufio.NewReader(console).ReadString('\n'); line != "ready\n" {
		_ = power.Close()
		if _ = cmd.Wait(); cmd.ProcessState.ExitCode() == exitCannotMount {
			s.t.Skipf("cannot mount in a namespace: %s", &stderr)
		}
		s.t.Fatalf("%s did not boot: %s%s", name, line, &stderr)
	}
	m.pid, s.machines[name] = cmd.Process.Pid, m
	if out, code := m.try("true"); code != 0 && strings.HasPrefix(out, "nsenter:") {
		s.t.Skipf("cannot enter a namespace: %s", out)
	}
	s.t.Cleanup(func() {
		if s.t.Failed() {
			out, _ := m.try("tail -n 12 /var/log/mtm*.log /var/log/postgresql/*")
			s.t.Logf("--- logs of %s:\n%s", name, out)
		}
	})
	return m
}

func (s *site) bootServer(name string) *machine {
	m := s.boot(name)
	m.createPostgres()
	return m
}

// createPostgres starts Debian's PostgreSQL as its package leaves it.
func (m *machine) createPostgres() {
	m.run(`major=$(ls /usr/lib/postgresql | sort -n | tail -1)
		pg_createcluster $major main --port 5432 --locale C -- --no-sync
		echo "listen_addresses = ''" >>/etc/postgresql/$major/main/postgresql.conf
		pg_ctlcluster $major main start`)
	m.chooseAddresses()
}

// chooseAddresses writes the part of mtmd.toml that keeps the machines apart.
func (m *machine) chooseAddresses() {
	m.run(fmt.Sprintf(`mkdir -p /etc/mtm; cat >/etc/mtm/mtmd.toml <<END
listen = "%s:5433" # the operator's
peer_listen = "%[1]s:7433"
http_listen = "%[1]s:8433"
END`, m.name))
}

// try runs commands in root's shell, and returns their output and exit code.
func (m *machine) try(block string) (string, int) {
	script := "cd; " + standIns + m.exports + block
	for line := range strings.Lines(block) {
		if strings.HasPrefix(line, "export ") {
			m.exports += line
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(m.pid), "--mount", "--pid", "--ipc", "bash", "-euc", script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + m.home, "DIST=" + distDir, "LC_ALL=C.UTF-8"}
	cmd.Stdin, cmd.WaitDelay, m.answers = strings.NewReader(cmp.Or(m.answers, "y\n")), time.Second, ""
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // psql would ask the terminal for a password
	out, err := cmd.CombinedOutput()
	require.NotNil(m.t, cmd.ProcessState, "%v", err)
	return string(out), cmd.ProcessState.ExitCode()
}

// run is try for commands that must succeed.
func (m *machine) run(block string) string {
	m.t.Helper()
	out, code := m.try(block)
	require.Zero(m.t, code, "%s:\n%s\n%s", m.name, block, out)
	return out
}

// fails is try for commands that must end with the given code and message.
func (m *machine) fails(block string, code int, message string) {
	m.t.Helper()
	out, got := m.try(block)
	require.Equal(m.t, code, got, "%s:\n%s\n%s", m.name, block, out)
	require.Contains(m.t, out, message)
}

// sql runs statements as PostgreSQL's own superuser, on a direct connection.
func (m *machine) sql(text string) string {
	m.t.Helper()
	return strings.TrimSpace(m.run("cd /; runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 -h /var/run/postgresql -p 5432 postgres <<'END'\n" + text + "\nEND"))
}
