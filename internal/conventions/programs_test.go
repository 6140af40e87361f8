package conventions

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// checked is a package of this module, with the types of its expressions.
type checked struct {
	dir     string // from the root of the module
	types   *types.Package
	files   *token.FileSet
	sources []*ast.File
	info    *types.Info
}

var loadPrograms = sync.OnceValues(func() ([]checked, error) { return programsIn(".") })

// product returns the packages that the programs link, without those of testcluster.
func product(t *testing.T) []checked {
	t.Helper()
	all, err := loadPrograms()
	require.NoError(t, err)
	return slices.DeleteFunc(slices.Clone(all), func(p checked) bool { return within(p.dir, "testcluster") })
}

// programsIn checks the packages that the programs of the tree at root link.
func programsIn(root string) (all []checked, _ error) {
	var said bytes.Buffer
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles", "./cmd/...")
	list.Dir, list.Stderr = root, &said
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w: %s", err, &said)
	}
	files, exports := token.NewFileSet(), map[string]string{}
	config := types.Config{Importer: importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })}
	for listed := json.NewDecoder(bytes.NewReader(out)); listed.More(); { // a package follows those that it imports
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		if err := listed.Decode(&p); err != nil {
			return nil, err
		}
		exports[p.ImportPath] = p.Export
		dir, inside := insideModule(p.ImportPath)
		if !inside {
			continue
		}
		c := checked{dir: dir, files: files, info: &types.Info{
			Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{},
		}}
		for _, name := range p.GoFiles {
			source, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			c.sources = append(c.sources, source)
		}
		if c.types, err = config.Check(p.ImportPath, files, c.sources, c.info); err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

// callee is the full name of the function or method that call names; empty for any other call.
func (p checked) callee(call *ast.CallExpr) string {
	function := call.Fun
	if instance, is := function.(*ast.IndexExpr); is {
		function = instance.X
	}
	if selected, is := function.(*ast.SelectorExpr); is {
		function = selected.Sel
	}
	word, _ := function.(*ast.Ident)
	if f, is := p.info.Uses[word].(*types.Func); is {
		return f.FullName()
	}
	return ""
}
