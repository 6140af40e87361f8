package mtm_test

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
	forbid(t, `; (retrying|reconnecting)[^"\n]*",`, "internal/base/retry", "report the failure to a retry.Task, so that operators see it")
}

func TestCallsBetweenMachinesNoticeSilence(t *testing.T) {
	forbid(t, `grpc\.(NewClient|Dial|DialContext|NewServer)\(`, "internal/base/remote", "use package remote, whose connections notice a silent peer")
}

func TestOnePackageReadsSQLTokens(t *testing.T) {
	forbid(t, `(pg_?query|\bt)\.Scan\(|ScanToProtobuf\(`, "internal/base/sqltoken", "use sqltoken.Scan")
}

func TestOnePackageHashesRows(t *testing.T) {
	forbid(t, `hashtextextended\(`, "internal/base/rowdigest", "use package rowdigest, whose values are the same in all releases")
}
