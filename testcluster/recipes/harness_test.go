package recipes

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// blockLimit bounds one block of commands.
const blockLimit = 5 * time.Minute

// recipe is one section of the manual, and the operator's shell for it.
//
// The shell has MTM_NODES and MTM_CERT_DIR, PGUSER=postgres, PGDATABASE, and mtmctl and PostgreSQL's programs in PATH. Lines that begin
// with export last until the end of the test. Standard input is empty, so a command that asks needs --yes, or answer.
type recipe struct {
	t       *testing.T
	c       *testcluster.Cluster
	dir     string   // the working directory; the user postgres may write there
	blocks  []string // the section's sh blocks
	ran     int
	pairs   []string // from replace
	exports string
	answer  string // standard input of the next command
}

var mtmctlDir = sync.OnceValues(func() (string, error) {
	path, err := devcluster.BuildMtmctl(context.Background())
	return filepath.Dir(path), err
})

var recipePages = strings.Fields(`monitoring scrub maintenance postgresql-settings upgrade-postgresql uninstall access backup standbys
	lost-majority fresh-copy repair troubleshooting`)

// sections gives the sh blocks of the pages about operations, by the second-level heading above them.
func sections(t *testing.T) map[string][]string {
	all := map[string][]string{}
	for _, page := range recipePages {
		maps.Copy(all, sectionsOf(t, page+".md"))
	}
	return all
}

// sectionsOf is sections for any page.
func sectionsOf(t *testing.T, page string) map[string][]string { return blocksOf(t, page, "sh") }

// blocksOf is sectionsOf for any language.
func blocksOf(t *testing.T, page, language string) map[string][]string {
	text, err := os.ReadFile("../../docs/" + page)
	require.NoError(t, err)
	blocks, heading := map[string][]string{}, ""
	for i, part := range strings.Split(string(text), "\n```") {
		if i%2 == 0 {
			if at := strings.LastIndex(part, "\n## "); at >= 0 {
				heading, _, _ = strings.Cut(part[at+len("\n## "):], "\n")
			}
		} else if body, ok := strings.CutPrefix(part, language+"\n"); ok {
			blocks[heading] = append(blocks[heading], body+"\n")
		}
	}
	return blocks
}

// openRecipe reads a section. The test fails if it does not run all of its blocks.
func openRecipe(t *testing.T, c *testcluster.Cluster, heading string) *recipe {
	t.Helper()
	m := openShell(t, c)
	m.blocks = sections(t)[heading]
	require.NotEmpty(t, m.blocks, "sh blocks under %q in the pages about operations", heading)
	t.Cleanup(func() {
		if !t.Failed() && !t.Skipped() {
			require.Len(t, m.blocks, m.ran, "not all blocks of %q have run", heading)
		}
	})
	return m
}

// openShell is a recipe without blocks, for sh and try.
func openShell(t *testing.T, c *testcluster.Cluster) *recipe {
	t.Helper()
	dir, err := os.MkdirTemp("", "mtm-") // not t.TempDir: the user postgres must enter it
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o777))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "bin"), 0o755))
	m := &recipe{t: t, c: c, dir: dir}
	m.shim("sudo", `if [ "$1" = -u ]; then user=$2; shift 2; [ "$user" != postgres ] || [ "$(id -u)" != 0 ] || exec setpriv --reuid postgres --regid postgres --init-groups env HOME="$PWD" "$@"; fi; exec env "$@"`)
	m.playSystemctl()
	return m
}

// replace adds a substitution, which comes before those of the package.
func (m *recipe) replace(from, to string) { m.pairs = append(m.pairs, from, to) }

// shim puts a bash script in the place of a program. $NODE is the number of the machine.
func (m *recipe) shim(name, script string) {
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, "bin", name), []byte("#!/bin/bash\n"+script+"\n"), 0o755))
}

// tryNext runs the next block, and gives what it printed and its exit code.
func (m *recipe) tryNext() (string, int) {
	m.t.Helper()
	require.Less(m.t, m.ran, len(m.blocks), "the section has no further block")
	m.ran++
	return m.try(m.blocks[m.ran-1])
}

// next is tryNext for a block that must succeed.
func (m *recipe) next() string {
	m.t.Helper()
	out, code := m.tryNext()
	require.Zero(m.t, code, "%s\n%s", m.blocks[m.ran-1], out)
	return out
}

// sh runs commands that must succeed.
func (m *recipe) sh(block string) string {
	m.t.Helper()
	out, code := m.try(block)
	require.Zero(m.t, code, "%s\n%s", block, out)
	return out
}

// verify runs mtmctl verify on these nodes, or on all.
func (m *recipe) verify(ids ...int) {
	m.t.Helper()
	command := "mtmctl verify"
	for _, id := range ids {
		command += fmt.Sprintf(" --node %[1]d=db%[1]d:7433", id)
	}
	m.sh(command)
}

// try runs commands, and gives standard output and error together, and the exit code.
func (m *recipe) try(block string) (string, int) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), blockLimit)
	defer cancel()
	info := m.c.Dev().Info(ctx)
	script := m.localize(block, info)
	cmd := exec.CommandContext(ctx, "bash", "-eu", "-o", "pipefail", "-c", m.exports+script)
	cmd.Dir, cmd.Env, cmd.WaitDelay, cmd.Stdin = m.dir, m.environment(info), time.Second, strings.NewReader(m.answer)
	m.answer = ""
	out, err := cmd.CombinedOutput()
	require.NotNil(m.t, cmd.ProcessState, "%v", err)
	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, "export ") {
			m.exports += strings.TrimSuffix(line, "\n") + "\n"
		}
	}
	m.t.Logf("$ %s\n%s", strings.TrimSpace(block), out)
	return string(out), cmd.ProcessState.ExitCode()
}

func (m *recipe) environment(info devcluster.Info) []string {
	bin, err := mtmctlDir()
	require.NoError(m.t, err)
	var nodes []string
	for _, n := range info.Nodes {
		nodes = append(nodes, fmt.Sprintf("%d=%s", n.ID, n.Peer))
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MTM_") || strings.HasPrefix(v, "PG") })
	return append(env,
		"PATH="+strings.Join([]string{filepath.Join(m.dir, "bin"), bin, info.Nodes[0].PgBin, os.Getenv("PATH")}, ":"),
		"MTM_NODES="+strings.Join(nodes, " "), "MTM_CERT_DIR="+info.CertDir, "NODE=1",
		"PGUSER=postgres", "PGDATABASE="+info.Database, "PGHOST=127.0.0.1", "PGPORT="+m.port(info.Nodes[0].PgURL), "PSQLRC="+os.DevNull)
}

var onMachine = regexp.MustCompile(`^\s*# on db(\d+)\b`)

// localize turns the manual's hosts and paths into those of the cluster.
func (m *recipe) localize(block string, info devcluster.Info) string {
	var hosts []string
	for _, n := range info.Nodes {
		for standard, address := range map[string]string{"5432": n.PgURL, "5433": n.URL, "7433": "//" + n.Peer, "8433": n.HTTP} {
			for _, form := range []string{"%s:%s", "-h %s -p %s", "host=%s port=%s"} {
				hosts = append(hosts, fmt.Sprintf(form, fmt.Sprint("db", n.ID), standard), fmt.Sprintf(form, "127.0.0.1", m.port(address)))
			}
		}
	}
	var script strings.Builder
	replacer := strings.NewReplacer(slices.Concat(m.pairs, hosts)...)
	for line := range strings.Lines(block) {
		match := onMachine.FindStringSubmatch(line)
		if match == nil {
			script.WriteString(replacer.Replace(line))
			continue
		}
		id, err := strconv.Atoi(match[1])
		require.NoError(m.t, err)
		require.LessOrEqual(m.t, id, len(info.Nodes), line)
		n := info.Nodes[id-1]
		replacer = strings.NewReplacer(slices.Concat(m.pairs, hosts, []string{
			"/var/lib/postgresql/15/main", n.PgData, "/etc/postgresql/15/main", n.PgData, "/var/lib/mtm", m.dataDir(n),
			"/etc/mtm/mtmd.toml", n.MtmdConf, "/etc/mtm", filepath.Dir(n.MtmdConf),
		})...)
		_, _ = fmt.Fprintf(&script, "NODE=%d PGPORT=%s\n", id, m.port(n.PgURL))
	}
	return script.String()
}

func (m *recipe) port(address string) string {
	u, err := url.Parse(address)
	require.NoError(m.t, err)
	return u.Port()
}

var dataDirSetting = regexp.MustCompile(`(?m)^data_dir = "(.*)"$`)

// dataDir is the data directory of a node's mtmd.
func (m *recipe) dataDir(n devcluster.NodeInfo) string {
	text, err := os.ReadFile(n.MtmdConf)
	require.NoError(m.t, err)
	match := dataDirSetting.FindSubmatch(text)
	require.NotNil(m.t, match, "data_dir in %s", n.MtmdConf)
	return string(match[1])
}
