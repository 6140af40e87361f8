package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/admin/backups"
	"mtm/testcluster"
)

const (
	alertsFile    = "../../packaging/monitoring/mtm-alerts.yml"
	dashboardFile = "../../packaging/monitoring/mtm-dashboard.json"
)

// runTool runs a program that make test-long provides, and gives its standard output.
func runTool(t *testing.T, name string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), blockLimit)
	defer cancel()
	var diagnostics strings.Builder
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr, cmd.WaitDelay = &diagnostics, 10*time.Second
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s", out, &diagnostics)
	return string(out)
}

func TestAlertsFire(t *testing.T) {
	t.Parallel()
	runTool(t, "promtool", "test", "rules", "testdata/alerts.yml")
}

func TestDashboardQueriesParse(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(dashboardFile)
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.NotEmpty(t, dashboard.Panels)
	var rules strings.Builder
	rules.WriteString("groups:\n- name: dashboard\n  rules:\n")
	for i, panel := range dashboard.Panels {
		require.NotEmpty(t, panel.Targets)
		for j, target := range panel.Targets {
			_, _ = fmt.Fprintf(&rules, "  - {record: panel_%d_%d, expr: %q}\n", i, j, strings.ReplaceAll(target.Expr, "$__rate_interval", "1m"))
		}
	}
	path := filepath.Join(t.TempDir(), "rules.yml")
	require.NoError(t, os.WriteFile(path, []byte(rules.String()), 0o600))
	runTool(t, "promtool", "check", "rules", path)
}

func TestWhatANodeShowsOverHTTP(t *testing.T) {
	t.Parallel()
	const table = `<img src=x onerror=alert(1)>`
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Referee: true})
	c.Node(1).Psql(`CREATE TABLE "` + table + `" (id int PRIMARY KEY); INSERT INTO "` + table + `" VALUES (1)`)
	c.ExcuseIncidents("onerror")
	_, err := c.Node(1).ConnectPg().Exec(t.Context(), `BEGIN READ WRITE; SET LOCAL session_replication_role = replica; INSERT INTO "`+table+`" VALUES (2); COMMIT`)
	require.NoError(t, err)
	require.EventuallyWithT(t, func(retry *assert.CollectT) {
		for _, n := range c.Nodes() {
			require.Contains(retry, httpText(t, n.HTTP()+"/cluster"), "onerror")
		}
	}, time.Minute, 100*time.Millisecond)

	t.Run("metrics of alerts and dashboard", func(t *testing.T) {
		require.EventuallyWithT(t, func(retry *assert.CollectT) {
			exported := httpText(t, c.Node(1).HTTP()+"/metrics")
			for _, file := range []string{alertsFile, dashboardFile} {
				text, err := os.ReadFile(file)
				require.NoError(retry, err)
				for _, name := range regexp.MustCompile(`mtm_\w+`).FindAllString(string(text), -1) {
					require.True(retry, regexp.MustCompile(`(?m)^`+name+`[ {]`).MatchString(exported), "%s of %s is not exported", name, file)
				}
			}
		}, time.Minute, 100*time.Millisecond)
	})
	t.Run("a container's backups", func(t *testing.T) {
		dir := filepath.Join(filepath.Dir(c.Node(1).Info().MtmdConf), "mtmd")
		require.DirExists(t, dir)
		require.NoError(t, backups.State{Every: time.Hour, Failed: true}.Write(dir))
		require.NoError(t, os.Chmod(filepath.Join(dir, backups.File), 0o644)) // mtmd may run as another user
		require.EventuallyWithT(t, func(retry *assert.CollectT) {
			exported := httpText(t, c.Node(1).HTTP()+"/metrics")
			require.Contains(retry, exported, `mtm_problem{code="backup_failed",severity="warning"} 1`)
			require.Contains(retry, exported, `mtm_problem{code="backup_old",severity="warning"} 1`)
		}, time.Minute, 100*time.Millisecond)
	})
	t.Run("status page in a browser", func(t *testing.T) {
		dom := renderInChromium(t, c.Node(2).HTTP()+"/?refresh=off")
		for _, want := range []string{"2 of 2 nodes serve", ">referee<", "reached by 1,2", ">from 2<", ">votes<", "<td>1,2</td>", "&lt;img src=x onerror=alert(1)&gt;"} {
			require.Contains(t, dom, want)
		}
		require.NotRegexp(t, `<img|<script|href="(\w+:)?//`, dom)
	})
}

func httpText(t *testing.T, url string) string {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return string(body)
}

// renderInChromium gives the document as the browser has parsed it. The browser resolves no name, so it reaches only loopback.
func renderInChromium(t *testing.T, url string) string {
	profile, err := os.MkdirTemp("", "mtm-")
	require.NoError(t, err)
	defer func() { _ = os.RemoveAll(profile) }() // not t.TempDir: the browser's children write there while they exit
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=" + profile, "--dump-dom",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	return runTool(t, "chromium", append(args, url)...)
}
