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

// layers names the folders of the module and their layer; the longest prefix counts. Two folders of layer 3 may
// import each other only if they have the same owner. Within layer 4, mayImport decides.
var layers = []struct {
	dir   string
	layer int
	owner string
}{
	{"", 0, "mtm"},
	{"generations", 1, "generations"},
	{"proto", 1, "proto"},
	{"internal/callpb", 1, "proto"},
	{"internal/base/turns", 0, "turns"},
	{"internal/base/anybytes", 0, "anybytes"},
	{"internal/base/seqhead", 0, "seqhead"},
	{"coordinator", 2, "coordinator"},
	{"cert", 2, "cert"},
	{"internal/base", 2, "base"},
	{"internal/pgconf", 2, "base"}, // outside internal/base, because released fields have its types, whose import path must stay
	{"coordinator/journal", 3, "journal"},
	{"dmq", 3, "dmq"},
	{"logrep", 3, "logrep"},
	{"sql", 3, "sql"},
	{"referee", 3, "referee"},
	{"internal/cluster", 4, "cluster"},
	{"internal/operator", 4, "operator"},
	{"internal/node", 4, "node"},
	{"internal/locking", 4, "locking"},
	{"internal/health", 4, "health"},
	{"internal/members", 4, "members"},
	{"internal/jobs", 4, "jobs"},
	{"internal/adminserver", 4, "admin"},
	{"internal/conventions", 4, "conventions"},
	{"cmd/mtmd", 4, "mtmd"},
	{"cmd/mtmctl", 4, "mtmctl"},
	{"testcluster", 4, "testcluster"},
}

// pure are the folders that decide: no clock, no socket, no goroutine's tools, no chance, no log.
var pure = []string{"", "generations", "coordinator", "coordinator/certify", "coordinator/locks", "internal/base/turns"}

var impure = []string{"time", "net", "os", "sync", "log", "math/rand", "io/ioutil", "syscall", "runtime", "context"}

const module = "mtm"

// mayImport lists, by owner, which other folders of layer 4 each one may import.
var mayImport = map[string][]string{
	"cluster":     {},
	"operator":    {"cluster"},
	"node":        {"cluster"},
	"locking":     {"cluster", "node"},
	"health":      {"cluster", "node"},
	"members":     {"cluster", "node", "health"},
	"jobs":        {"cluster", "node", "members"},
	"admin":       {"cluster", "node", "health", "members", "jobs"},
	"mtmd":        {"cluster", "node", "locking", "health", "members", "jobs", "admin"},
	"mtmctl":      {"cluster", "operator", "testcluster"},
	"testcluster": {"cluster", "operator", "mtmctl"},
}

func TestImportsFollowTheLayers(t *testing.T) {
	for dir, imports := range importsOfModule(t) {
		layer, owner := layerOf(t, dir)
		for _, imp := range imports {
			to, inside := insideModule(imp)
			if !inside || to == dir {
				continue
			}
			toLayer, toOwner := layerOf(t, to)
			switch {
			case toOwner == owner: // one part, several folders
			case toLayer > layer:
				t.Errorf("%s (layer %d) imports %s (layer %d)", module+"/"+dir, layer, imp, toLayer)
			case layer == 3 && toLayer == 3:
				t.Errorf("%s imports %s: packages of layer 3 never import each other", module+"/"+dir, imp)
			case layer == 4 && toLayer == 4 && !slices.Contains(mayImport[owner], toOwner):
				t.Errorf("%s imports %s: of layer 4, %s may import only %v", module+"/"+dir, imp, owner, mayImport[owner])
			}
		}
	}
}

// levels orders the parts inside logrep. A part imports only parts of a lower level.
var levels = map[string]int{
	"logrep/pgoutput": 0, "logrep/conninfo": 0, "logrep/internal/await": 0,
	"logrep/internal/payload": 1, "logrep/internal/textform": 1, "logrep/internal/nodestate": 2, "logrep/internal/postgres": 3,
	"logrep/internal/slots": 4, "logrep/internal/readback": 4, "logrep/internal/ddltext": 4, "logrep/internal/executor": 5,
	"logrep/internal/lockwait": 4, "logrep/internal/wal": 4, "logrep/internal/rowkeys": 5, "logrep/internal/audit": 5, "logrep/internal/rowclaim": 5,
	"logrep/internal/largeobj": 6, "logrep/capture": 7, "logrep/apply": 7, "logrep/recovery": 7, "logrep/rowsync": 7,
	"logrep": 8, "logrep/initcopy": 9, "logrep/internal/pgtest": 9,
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
		"cmd/mtmd":             {"cmd/mtmctl", "internal/operator"},
		"cmd/mtmd/mtm-referee": {"internal/node/engine", "internal/operator"},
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
		require.Contains(t, linked, "internal/cluster/overview")
	}
}

func TestDecidingCodeIsPure(t *testing.T) {
	all := importsOfModule(t)
	for _, dir := range pure {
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
	for _, imp := range importsOfModule(t)[""] {
		require.NotContains(t, imp, ".", "package mtm imports %s", imp)
		_, inside := insideModule(imp)
		require.False(t, inside, "package mtm imports %s", imp)
	}
}

// within reports whether dir is parent or below it.
func within(dir, parent string) bool { return dir == parent || strings.HasPrefix(dir, parent+"/") }

func insideModule(imp string) (dir string, inside bool) {
	if imp == module {
		return "", true
	}
	return strings.CutPrefix(imp, module+"/")
}

func layerOf(t *testing.T, dir string) (int, string) {
	t.Helper()
	best := -1
	for i, l := range layers {
		if dir == l.dir || l.dir != "" && strings.HasPrefix(dir, l.dir+"/") {
			if best < 0 || len(l.dir) > len(layers[best].dir) {
				best = i
			}
		}
	}
	if best < 0 {
		t.Fatalf("%s has no layer: name it in arch_test.go", dir)
	}
	return layers[best].layer, layers[best].owner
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
		if dir == "." {
			dir = ""
		}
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
