package conventions

import (
	"archive/tar"
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// unavoidable has the names that are new since the last release, and why they cannot be under internal/. A release empties it.
// A name stands for its members and its protobuf getter too.
var unavoidable = map[string]string{
	"mtm.Error.Rows": inCore, "mtm.Error.WithRows": inCore, "mtm.QuotedRows": inCore, "mtm.Pace.NoLogin": inCore, "mtm.SlowLogins": inCore,
	"coordinator.LoginsTested": inCore, "coordinator.Node.KnowsOnlyNumber": inCore, "coordinator.Status.LoginsSettled": inCore,
	"coordinator.Status.NoLogin": inCore, "generations.Machine.NoLogin": inCore,

	"proto/mtmpb.DamageState.Full": onWire, "proto/mtmpb.DiscardCopyRequest.DiscardDirectWrites": onWire, "proto/mtmpb.Error.Rows": onWire,
	"proto/mtmpb.IncidentRecord.Bypassed": onWire, "proto/mtmpb.InspectCopyRequest.DiscardDirectWrites": onWire,
	"proto/mtmpb.Pace.NoLogin": onWire, "proto/mtmpb.QuotedRows": onWire,

	"cmd/mtmctl/advise.Report.Conclusion": inJSON, "cmd/mtmctl/advise.Report.Setting": inJSON,
	"logrep.Catalog.Changing": needsState, "sql/notify.Config.AnyBytes": needsState, "sql/statement.Code.Notes": needsState,
	"testcluster/faults.Injector.SustainOn": needsState, "testcluster/faults.Names": needsState,
}

const (
	inCore     = "an input or output of the released state machine"
	onWire     = "a field of a released message"
	inJSON     = "a field of a released report"
	needsState = "another package must reach what a released one keeps private"
)

// Whatever a release exports must work for ever, so the exported API does not grow.
func TestNoNewNameIsExportedOutsideInternal(t *testing.T) {
	releases := regexp.MustCompile(`(?m)^releases=\(.*=(\w+)\)$`).FindStringSubmatch(readDoc(t, "scripts/apidiff.sh"))
	require.NotNil(t, releases, "scripts/apidiff.sh lists the releases")
	released, today := exported{}, exported{}
	for files := tar.NewReader(bytes.NewReader(git(t, "archive", releases[1], "*.go"))); ; {
		file, err := files.Next()
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		released.read(t, file.Name, files)
	}
	for name := range strings.FieldsSeq(string(git(t, "ls-files", "--cached", "--others", "--exclude-standard", "*.go"))) {
		if source, err := os.ReadFile(name); !os.IsNotExist(err) {
			require.NoError(t, err)
			today.read(t, name, bytes.NewReader(source))
		}
	}
	require.Contains(t, released, "coordinator.Node.Step")
	for _, name := range slices.Sorted(maps.Keys(today)) {
		owner := name[:strings.LastIndex(name, ".")]
		if !released[name] && unavoidable[name]+unavoidable[owner]+unavoidable[strings.Replace(name, ".Get", ".", 1)] == "" {
			t.Errorf("%s is new: put it under internal/", name)
		}
	}
	for name := range unavoidable {
		require.True(t, today[name] && !released[name], "remove %s from unavoidable", name)
	}
}

func git(t *testing.T, args ...string) []byte {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "git", args...).Output()
	require.NoError(t, err, "git %v (a shallow clone needs git fetch --unshallow)", args)
	return out
}

// exported is the set of names that another module can use, as folder.Name and folder.Type.Member.
type exported map[string]bool

func (e exported) read(t *testing.T, name string, source io.Reader) {
	t.Helper()
	folders := strings.Split(name, "/")
	if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || slices.Contains(folders, "internal") || slices.Contains(folders, "testdata") {
		return
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	require.NoError(t, err)
	if file.Name.Name == "main" || !ast.FileExports(file) {
		return
	}
	pkg := strings.TrimPrefix(path.Join(module, path.Dir(name)), module+"/") + "."
	var owner string // the type whose declaration is being read
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			if node.Recv == nil {
				e[pkg+node.Name.Name] = true
			} else if receiver := firstName(node.Recv.List[0].Type); ast.IsExported(receiver) {
				e[pkg+receiver+"."+node.Name.Name] = true
			}
		case *ast.ValueSpec:
			for _, id := range node.Names {
				e[pkg+id.Name] = true
			}
		case *ast.TypeSpec:
			owner, e[pkg+node.Name.Name] = pkg+node.Name.Name+".", true
			return true
		case *ast.Field:
			for _, id := range node.Names {
				e[owner+id.Name] = true
			}
			if len(node.Names) == 0 {
				e[owner+firstName(node.Type)] = true
			}
		case *ast.FuncType:
		default:
			return true
		}
		return false
	})
}

func firstName(expr ast.Expr) string {
	for node := range ast.Preorder(expr) {
		if id, ok := node.(*ast.Ident); ok {
			return id.Name
		}
	}
	return ""
}
