package main

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/daemon/metrics"
	"mtm/internal/testutil/testdoc"
)

// TestMetricsReference fails when docs/metrics.md differs from the declarations. It is here because mtmd links all of them.
func TestMetricsReference(t *testing.T) {
	all := metrics.Declared()
	slices.SortFunc(all, func(a, b metrics.Declaration) int { return cmp.Compare(a.Name, b.Name) })
	var rows [][]string
	for _, d := range all {
		rows = append(rows, []string{testdoc.Code(d.Name), string(d.Type), testdoc.Code(d.Labels...), d.Meaning})
	}
	testdoc.Check(t, "../../docs/metrics.md", testdoc.Regions{"metrics": testdoc.Table([]string{"metric", "type", "labels", "meaning"}, rows)})
}

// TestEveryMetricIsDeclared closes the two ways in which a metric could miss its row: it is made with Prometheus's own
// constructors, or its declaration does not run when mtmd is initialized.
func TestEveryMetricIsDeclared(t *testing.T) {
	undeclared := regexp.MustCompile(`\b(?:Counter|Gauge|Histogram|Summary|Untyped)Opts\b|\bprometheus\.Opts\b|\.NewDesc\(`)
	declaration := regexp.MustCompile(`\bDeclare(?:Counter|Gauge|Histogram)\(\s*([^,]*),`)
	var written, initialized []string
	require.NoError(t, filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && d.Name() != ".." && strings.HasPrefix(d.Name(), "."):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || path == "../../daemon/metrics/declare.go":
			return nil
		}
		text, err := os.ReadFile(path)
		if strings.Contains(string(text), "prometheus/client_golang") && undeclared.Match(text) {
			t.Errorf("%s uses %s: declare the metric with package metrics instead", path, undeclared.Find(text))
		}
		for _, match := range declaration.FindAllSubmatch(text, -1) {
			written = append(written, strings.Trim(string(match[1]), `"`))
		}
		return err
	}))
	for _, d := range metrics.Declared() {
		initialized = append(initialized, d.Name)
	}
	require.ElementsMatch(t, written, initialized, "declare each metric in a package's variable, with a literal name")
}
