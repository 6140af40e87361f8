package conventions

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The import rules of CONTRIBUTING.md, as a failing test.

// parts lists what each part of the module may import, from the bottom up. A part is a folder, without the other parts in it.
var parts = map[string]string{
	"internal":    "",
	"generations": "internal",
	"proto":       "internal",
	"coordinator": deciders,

	// The drivers never import each other.
	"coordinator/journal": deciders,
	"dmq":                 deciders,
	"logrep":              deciders,
	"referee":             deciders,
	"sql":                 deciders,

	"admin":    drivers,
	"operator": drivers + " admin",

	"daemon":             drivers + " admin",
	"daemon/locking":     daemon,
	"daemon/health":      daemon,
	"daemon/members":     daemon + " daemon/health",
	"daemon/jobs":        daemon + " daemon/members",
	"daemon/adminserver": daemon + " daemon/health daemon/members daemon/jobs",

	"testcluster":     drivers + " admin operator",
	"cmd/mtmctl":      drivers + " admin operator testcluster",
	"cmd/mtmd":        daemon + " daemon/locking daemon/health daemon/members daemon/jobs daemon/adminserver",
	"cmd/mtm-referee": daemon,
}

const (
	deciders = "internal proto generations coordinator"
	drivers  = deciders + " coordinator/journal dmq logrep referee sql"
	daemon   = drivers + " admin daemon"
)

const vocabulary = "internal/mtm"

// pure are the folders that decide: no clock, no socket, no goroutine's tools, no chance, no log.
var pure = []string{vocabulary, "generations", "coordinator", "coordinator/certify", "coordinator/locks", "coordinator/reports", "coordinator/turns"}

var impure = []string{"time", "net", "os", "sync", "log", "math/rand", "io/ioutil", "syscall", "runtime", "context"}

const module = "mtm"

func TestImportsFollowTheLayers(t *testing.T) {
	for dir, imports := range importsOfModule(t) {
		part := partOf(t, dir)
		allowed := strings.Fields(parts[part])
		for _, imp := range imports {
			if to, inside := insideModule(imp); inside && !slices.Contains(append(allowed, part), partOf(t, to)) {
				t.Errorf("%s imports %s, but %s may import only %v", dir, to, part, allowed)
			}
		}
	}
}

// levels orders the parts inside logrep. A part imports only parts of a lower level.
var levels = map[string]int{
	"logrep/pgoutput": 0, "logrep/conninfo": 0, "logrep/internal/await": 0,
	"logrep/payload": 1, "logrep/internal/textform": 1, "logrep/nodestate": 2, "logrep/internal/postgres": 3, "logrep": 4,
	"logrep/slots": 5, "logrep/internal/readback": 5, "logrep/internal/ddltext": 5, "logrep/internal/lockwait": 5, "logrep/internal/wal": 5,
	"logrep/internal/executor": 6, "logrep/internal/rowkeys": 6, "logrep/internal/audit": 6, "logrep/internal/rowclaim": 6,
	"logrep/internal/largeobj": 7,
	"logrep/capture":           8, "logrep/apply": 8, "logrep/applymissed": 8, "logrep/rowsync": 8, "logrep/initcopy": 8,
	"logrep/internal/pgtest": 9,
}

func TestPartsOfLogrepImportOnlyLowerLevels(t *testing.T) {
	for dir, imports := range importsOfModule(t) {
		if !within(dir, "logrep") {
			continue
		}
		require.Contains(t, levels, dir, "name its level in arch_test.go")
		for _, imp := range imports {
			if to, _ := insideModule(imp); within(to, "logrep") && levels[to] >= levels[dir] {
				t.Errorf("%s (level %d) imports %s (level %d)", dir, levels[dir], to, levels[to])
			}
		}
	}
}

func TestProgramsLinkOnlyWhatIsTheirs(t *testing.T) {
	all := importsOfModule(t)
	for program, foreign := range map[string][]string{
		"cmd/mtmd":        {"cmd/mtmctl", "operator"},
		"cmd/mtm-referee": {"daemon/engine", "operator"},
	} {
		for _, dir := range foreign {
			require.Contains(t, all, dir)
		}
		linked := []string{program}
		for i := 0; i < len(linked); i++ {
			for _, imp := range all[linked[i]] {
				switch to, inside := insideModule(imp); {
				case inside && slices.ContainsFunc(foreign, func(dir string) bool { return within(to, dir) }):
					t.Errorf("%s, a part of %s, imports %s", linked[i], program, imp)
				case inside && !slices.Contains(linked, to):
					linked = append(linked, to)
				}
			}
		}
		require.Contains(t, linked, "admin/overview")
	}
}

func TestDecidingCodeIsPure(t *testing.T) {
	all := importsOfModule(t)
	for _, dir := range pure {
		require.Contains(t, all, dir)
		for _, imp := range all[dir] {
			for _, bad := range impure {
				if imp == bad || strings.HasPrefix(imp, bad+"/") {
					t.Errorf("%s imports %s", path.Join(module, dir), imp)
				}
			}
		}
	}
}

// The gateway's state machine names times and contexts, but has no clock.
func TestGatewayDecidesWithoutEffects(t *testing.T) {
	effect := regexp.MustCompile(`"(net|os|sync|log|math/rand|syscall|runtime|github\.com)[/"]|\btime\.(Now|Since|Until|Sleep|After|Tick|New)|(?m:^\s*go )`)
	for _, dir := range []string{"graph", "plan", "session", "backend", "reply"} {
		names, err := filepath.Glob("sql/gateway/internal/" + dir + "/*.go")
		require.NoError(t, err)
		require.NotEmpty(t, names)
		for _, name := range names {
			src, err := os.ReadFile(name)
			require.NoError(t, err)
			if found := effect.Find(src); found != nil && !strings.HasSuffix(name, "_test.go") {
				t.Errorf("%s has %s", name, found)
			}
		}
	}
}

func TestVocabularyImportsStandardLibraryOnly(t *testing.T) {
	for _, imp := range importsOfModule(t)[vocabulary] {
		require.NotContains(t, imp, ".", "package mtm imports %s", imp)
		_, inside := insideModule(imp)
		require.False(t, inside, "package mtm imports %s", imp)
	}
}

// within reports whether dir is parent or below it.
func within(dir, parent string) bool { return dir == parent || strings.HasPrefix(dir, parent+"/") }

func insideModule(imp string) (dir string, inside bool) { return strings.CutPrefix(imp, module+"/") }

func partOf(t *testing.T, dir string) string {
	t.Helper()
	for part := dir; part != "."; part = path.Dir(part) {
		if _, ok := parts[part]; ok {
			return part
		}
	}
	t.Fatalf("the Go files in %q belong to no part: move them, or name the part in arch_test.go", dir)
	return ""
}

// importsOfModule lists, per folder, what its files import; tests and files with the build tag deps left out.
func importsOfModule(t *testing.T) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "node_modules"):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		src, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if strings.HasPrefix(string(src), "//go:build deps") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.ImportsOnly)
		if err != nil {
			return err
		}
		dir := filepath.ToSlash(filepath.Dir(name))
		if all[dir] == nil {
			all[dir] = []string{} // a package without imports is listed too
		}
		for _, spec := range file.Imports {
			imp, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			if !slices.Contains(all[dir], imp) {
				all[dir] = append(all[dir], imp)
			}
		}
		return nil
	})
	require.NoError(t, err)
	require.NotEmpty(t, all["coordinator"])
	return all
}
