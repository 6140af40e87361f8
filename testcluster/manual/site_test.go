package manual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// patience bounds every command and wait.
	patience = 3 * time.Minute
	// buildPatience bounds make, which on a new machine compiles nfpm and all for arm64, beside other tests.
	buildPatience = 45 * time.Minute
	checkout      = "../.."
)

// distDir is where make dist builds, once for all tests.
var distDir string

// TestMain takes the directory that scripts/test.sh gives to all its jobs, if there is one, so that they share the packages too.
func TestMain(m *testing.M) {
	dir := os.Getenv("TEST_TMP")
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "mtm-dist-"); err != nil {
			panic(err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
	}
	distDir = filepath.Join(dir, "dist")
	m.Run()
}

var makeDist = sync.OnceValue(func() error {
	return runBuild("flock", distDir+".lock", "sh", "-c", `[ -e "$1.done" ] || { make dist DIST="$1" && touch "$1.done"; }`, "sh", distDir)
})

func runMake(args ...string) error { return runBuild("make", args...) }

func runBuild(program string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), buildPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = checkout
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %v: %w\n%s", program, args, err, out)
	}
	return nil
}

// skipOutsideCI skips a test that this machine cannot run.
func skipOutsideCI(t *testing.T, err error) {
	t.Helper()
	if err != nil && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	require.NoError(t, err)
}

// sharedTempDir is a directory that the users postgres and mtm can enter, with a path short enough for sockets.
func sharedTempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/tmp", "mtm-")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	return dir
}

// site is the operator's machine and the machines db1 to db4.
type site struct {
	t        *testing.T
	dir      string
	network  string // "127.a.b."
	operator *machine
	machines map[string]*machine
}

func newSite(t *testing.T) *site {
	_, err := exec.LookPath("pg_createcluster")
	skipOutsideCI(t, err)
	s := &site{t: t, dir: sharedTempDir(t), network: fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250)), machines: map[string]*machine{}}
	s.operator = s.boot("operator")
	require.NoError(t, makeDist())
	return s
}

func (s *site) hosts() string {
	text := "127.0.0.1 localhost"
	for id := 1; id <= 4; id++ {
		text += fmt.Sprintf("\n%s%d db%[2]d", s.network, id)
	}
	return text + "\n" + s.network + "9 db9"
}

// follow runs blocks of the page where they say, and returns their output.
func (s *site) follow(blocks ...string) (out string) {
	s.t.Helper()
	for _, block := range blocks {
		names := machinesOf(block)
		if names == nil {
			out += s.operator.run(block)
		}
		for _, name := range names {
			out += s.machines[name].run(block)
		}
	}
	return out
}

// query runs SQL through the gateway of a node, as the page's role mtm.
func (s *site) query(id int, sql string) string {
	s.t.Helper()
	return strings.TrimSpace(s.operator.run(fmt.Sprintf("PGPASSFILE=certs/pgpass psql -h db%d -p 5433 -U mtm shop -XAtq -v ON_ERROR_STOP=1 <<'END'\n%s\nEND", id, sql)))
}

func (s *site) await(what string, done func() bool) {
	s.t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); !done(); <-tick.C {
		require.True(s.t, time.Now().Before(end), "waited %v for %s", patience, what)
	}
}

// environment is ours without what would configure mtm or libpq.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MTM_") || strings.HasPrefix(v, "PG") })
}
