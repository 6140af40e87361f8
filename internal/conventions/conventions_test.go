package conventions

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// forbid fails for each line of the product that matches pattern, outside the folder owner.
func forbid(t *testing.T, pattern, owner, instead string) {
	t.Helper()
	bad := regexp.MustCompile(pattern)
	require.NoError(t, filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == owner || name == "testcluster" || name != "." && strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		src, err := os.ReadFile(name)
		if found := bad.Find(src); found != nil {
			t.Errorf("%s has %s: %s", name, found, instead)
		}
		return err
	}))
}

func TestRetriedErrorsReachTheStatus(t *testing.T) {
	forbid(t, `; (retrying|reconnecting)[^"\n]*",`, "internal/process/retry", "report the failure to a retry.Task, so that operators see it")
}

func TestCallsBetweenMachinesNoticeSilence(t *testing.T) {
	forbid(t, `grpc\.(NewClient|Dial|DialContext|NewServer)\(`, "internal/network/remote", "use package remote, whose connections notice a silent peer")
}

func TestOnePackageReadsSQLTokens(t *testing.T) {
	forbid(t, `(pg_?query|\bt)\.Scan\(|ScanToProtobuf\(`, "internal/pg/sqltoken", "use sqltoken.Scan")
}

func TestOnePackageReadsNames(t *testing.T) {
	forbid(t, "ReplaceAll\\([^\\n]*, `\"\"`, `\"`\\)|\\w += 63\\b", "internal/pg/pgname", "use package pgname")
}

func TestOnePackageHashesRows(t *testing.T) {
	forbid(t, `hashtextextended\(`, "internal/compare/rowdigest", "use package rowdigest, whose values are the same in all releases")
}

// An operator that SQL implies is looked up on the client's search_path, where another role may have put its own.
func TestTheGatewaysSQLImpliesNoOperator(t *testing.T) {
	implied := regexp.MustCompile(`(?m)^[^/\n]*(\bCASE [a-z(]|\b(NULLIF|nullif)\(| (IN|USING) \(| (BETWEEN|I?LIKE|DISTINCT FROM) ).*`)
	for _, pattern := range []string{"plan", "session", "feature", "feature/*"} {
		names, err := filepath.Glob("sql/gateway/internal/" + pattern + "/*.go")
		require.NoError(t, err)
		require.NotEmpty(t, names)
		for _, name := range names {
			if !strings.HasSuffix(name, "_test.go") {
				require.Empty(t, implied.FindString(readDoc(t, name)), name)
			}
		}
	}
}

// Whoever prints a user's definition must know who parses it next. To parse runs code.
func TestPrintedDefinitionsHaveAKnownReader(t *testing.T) {
	const (
		compared = "it is only compared or searched"
		typed    = "it is a printed.Text"
		replayed = "the other nodes run it as the role whose statement made it"
		mended   = "mtm.run_all runs it as the object's owner, and as a superuser only if no ordinary role controls the object"
	)
	readers := map[string]string{
		"operator/advise/catalog.sql":              compared,
		"internal/compare/indexprobe/probe.go":     typed,
		"internal/compare/indexprobe/subjects.sql": typed,
		"internal/contract/seqcolumn/seqcolumn.go": compared,
		"admin/definitions/facts.sql":              mended,
		"admin/verify/catalog.sql":                 compared,
		"admin/verify/objects.sql":                 compared,
		"logrep/internal/executor/apply_fill.go":   compared,
		"sql/schema/derive.sql":                    compared,
		"sql/schema/describe.sql":                  replayed,
		"sql/schema/index.sql":                     replayed,
		"sql/schema/replay.sql":                    compared,
		"sql/schema/replay_values.sql":             replayed,
		"sql/schema/snapshot.sql":                  compared,
	}
	prints := regexp.MustCompile(`pg_get_(expr|\w+def\w*|function_\w+)\(`)
	require.NoError(t, filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == "testcluster" || d.Name() == "testdata" || name != "." && strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case strings.HasSuffix(name, "_test.go") || !strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, ".sql"):
			return nil
		}
		require.Equal(t, readers[name] != "", prints.MatchString(readDoc(t, name)), "%s: if PostgreSQL parses the text again, use package printed", name)
		return nil
	}))
}

func TestGoroutinesOfTheScrubPassTheirPanicsOn(t *testing.T) {
	for _, dir := range []string{"daemon/health/scrub", "admin/verify"} {
		t.Run(dir, func(t *testing.T) {
			t.Chdir(dir)
			forbid(t, `errgroup\.|sync\.WaitGroup`, "", "use contain.Group")
		})
	}
}
