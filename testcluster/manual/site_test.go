package manual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// patience bounds every command and wait.
const patience = 3 * time.Minute

// site is the operator's directory, with bin, packaging and certs, and what all machines have in common.
type site struct {
	t         *testing.T
	dir       string
	pgBin     string
	superuser string              // PostgreSQL's own
	postgres  *syscall.Credential // who runs PostgreSQL; nil: the user of the test
	network   string              // "127.a.b."
	ports     map[string]string   // ":5433" and so on, to free ones
	exports   string              // the operator's export commands so far
}

func newSite(t *testing.T) *site {
	pgBin, err := devcluster.FindPgBin()
	if err != nil && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "mtm-") // not t.TempDir: the user postgres must enter it, and a socket's path must be short
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	s := &site{t: t, dir: dir, pgBin: pgBin, network: fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250)), ports: map[string]string{}}
	s.superuser, s.postgres = postgresUser(t)
	for _, port := range []string{":5433", ":7433", ":8433"} {
		l, err := net.Listen("tcp", s.address(1)+":0")
		require.NoError(t, err)
		defer func() { require.NoError(t, l.Close()) }()
		s.ports[port] = fmt.Sprint(":", l.Addr().(*net.TCPAddr).Port)
	}
	require.NoError(t, os.CopyFS(filepath.Join(dir, "packaging"), os.DirFS("../../packaging")))
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(dir, "bin")+"/", "mtm/cmd/mtmd", "mtm/cmd/mtmctl").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return s
}

func (s *site) address(id int) string { return fmt.Sprint(s.network, id) }

// substitutions are the pairs of old and new text for hosts and ports.
func (s *site) substitutions() []string {
	pairs := []string{"-p 5433", "-p " + s.ports[":5433"][1:]}
	for port, free := range s.ports {
		pairs = append(pairs, port, free)
	}
	for id := 1; id <= 4; id++ {
		pairs = append(pairs, fmt.Sprint("db", id), s.address(id))
	}
	return pairs
}

// try runs a block in the operator's shell, and gives its output and exit code.
func (s *site) try(block string) (string, int) {
	block = strings.NewReplacer(s.substitutions()...).Replace(block)
	script := s.exports + block
	for line := range strings.Lines(block) {
		if strings.HasPrefix(line, "export ") {
			s.exports += line
		}
	}
	path := strings.Join([]string{filepath.Join(s.dir, "bin"), filepath.Dir(testcluster.Program(s.pgBin, "psql")), os.Getenv("PATH")}, ":")
	return s.bash(script, "PATH="+path, "PGPASSWORD=secret", "PSQLRC="+os.DevNull)
}

// run is try for a block that must succeed.
func (s *site) run(block string) string {
	s.t.Helper()
	out, code := s.try(block)
	require.Zero(s.t, code, "%s\n%s", block, out)
	return out
}

func (s *site) bash(script string, env ...string) (string, int) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, append(environment(), env...), time.Second
	out, err := cmd.CombinedOutput()
	require.NotNil(s.t, cmd.ProcessState, "%v", err)
	return string(out), cmd.ProcessState.ExitCode()
}

func (s *site) await(what string, done func() bool) {
	s.t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); !done(); <-tick.C {
		require.True(s.t, time.Now().Before(end), "waited %v for %s", patience, what)
	}
}

// environment is ours without what would configure mtm or libpq.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MTM_") || strings.HasPrefix(v, "PG") })
}

func listens(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	return err == nil && conn.Close() == nil
}
