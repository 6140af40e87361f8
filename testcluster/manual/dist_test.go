package manual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

func shell(t *testing.T, dir, script string, env ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = dir, append(environment(), env...), time.Second
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", script, out)
	return string(out)
}

func TestTarballRunsADevCluster(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	pgBin, err := devcluster.FindPgBin()
	skipOutsideCI(t, err)
	require.NoError(t, makeDist())
	dir := sharedTempDir(t)
	shell(t, distDir, "sha256sum --check SHA256SUMS; tar -xf *.tar.gz --strip-components=1 -C "+dir)
	env := []string{"MTM_PG_BIN=" + pgBin, "PSQL=" + testcluster.Program(pgBin, "psql"), "PATH=/usr/bin:/bin"}
	t.Cleanup(func() { shell(t, dir, "[ ! -d dc ] || bin/mtmctl devcluster destroy --dir dc", env...) })

	out := shell(t, dir, `bin/mtmctl devcluster start --dir dc --nodes 2
		$PSQL -X "$(bin/mtmctl devcluster url --dir dc --node 1)" -c "CREATE TABLE t AS SELECT 'from ' || 'one' AS v"
		$PSQL -X "$(bin/mtmctl devcluster url --dir dc --node 2)" -c "TABLE t"
		bin/mtmctl setup --dev dc --dry-run`, env...)
	require.Contains(t, out, filepath.Join(dir, "bin/mtmd"))
	require.Contains(t, out, "from one")
	requireInstalled(t, dir, "/usr/local")
	bothProgramsAreReferees(t, dir)
}

// bothProgramsAreReferees starts each with the same file, flags, variables and data directory.
func bothProgramsAreReferees(t *testing.T, dir string) {
	host := fmt.Sprintf("127.%d.%d.9", 1+rand.IntN(250), rand.IntN(250))
	shell(t, dir, `bin/mtmctl cert init --dir c; bin/mtmctl cert issue --dir c --name referee
		printf 'tls_ca = "c/ca.crt"\ntls_cert = "c/referee.crt"\ntls_key = "c/referee.key"\n' >referee.toml`)
	for _, program := range []string{"mtmd --referee", "mtm-referee --referee", "mtm-referee"} {
		out := shell(t, dir, `bin/`+program+` --config referee.toml --peer-listen $HOST:7433 --http-listen $HOST:8433 &
			trap 'kill $! 2>/dev/null || true' EXIT
			until curl -fs --noproxy '*' http://$HOST:8433/status; do kill -0 $!; sleep 0.05; done
			kill $!; wait $!`, "HOST="+host, "MTM_DATA_DIR=vote")
		require.Contains(t, out, `"status":"new"`, program)
	}
}

func TestMakeInstall(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, runMake("install", "BIN="+filepath.Join(dir, "bin"), "DESTDIR="+filepath.Join(dir, "a stage"), "PREFIX=/opt/mtm"))
	requireInstalled(t, filepath.Join(dir, "a stage/opt/mtm"), "/opt/mtm")
}

// requireInstalled checks the files in dir, which are meant for the given prefix.
func requireInstalled(t *testing.T, dir, prefix string) {
	t.Helper()
	for file, want := range map[string]string{
		"lib/systemd/system/mtmd.service":             "\nExecStart=" + prefix + "/bin/mtmd --config",
		"lib/systemd/system/mtm-referee.service":      "\nExecStart=" + prefix + "/bin/mtm-referee --config",
		"lib/sysusers.d/mtm.conf":                     "u mtm ",
		"share/man/man1/mtmctl-setup.1":               "pg_hba.conf",
		"share/man/man8/mtm-referee.8":                `\-\-peer\-listen`,
		"share/man/man8/mtmd.8":                       `\-\-node\-id`,
		"share/bash-completion/completions/mtmctl":    "__start_mtmctl",
		"share/zsh/site-functions/_mtmd":              "#compdef mtmd",
		"share/fish/vendor_completions.d/mtmctl.fish": "complete -c mtmctl",
		"share/doc/mtm/docs/install.md":               "mtmctl setup",
		"share/mtm/monitoring/mtm-alerts.yml":         "alert:",
	} {
		text, err := os.ReadFile(filepath.Join(dir, file))
		require.NoError(t, err)
		require.Contains(t, string(text), want, file)
	}
	versions := strings.Fields(shell(t, dir, "bin/mtmctl version; bin/mtmd --version"))
	require.Equal(t, versions[1], versions[len(versions)-1])
}
