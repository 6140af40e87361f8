package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"strings"

	"mtm/testcluster/internal/testevents"
)

// test is a test function of the module, with what the calls among its own statements say about it.
type test struct {
	testevents.Name
	long     bool // testsize.Long(t) or testcluster.Long(t)
	parallel bool // t.Parallel()
}

func packageOf(dir string) string { return path.Join(testevents.Module, dir) }

func dirOf(pkg string) string { return path.Clean("." + strings.TrimPrefix(pkg, testevents.Module)) }

// declaredTests finds the tests and fuzz targets of the module, whatever their build constraints.
func declaredTests(source fs.FS) (tests []test, err error) {
	err = fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(source, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && isTest(f.Name.Name) {
				name := testevents.Name{Package: packageOf(path.Dir(name)), Test: f.Name.Name}
				tests = append(tests, test{Name: name, long: calls(f, "Long"), parallel: calls(f, "Parallel")})
			}
		}
		return nil
	})
	return tests, err
}

func isTest(function string) bool {
	return function != "TestMain" && (strings.HasPrefix(function, "Test") || strings.HasPrefix(function, "Fuzz") || strings.HasPrefix(function, "Example"))
}

// calls reports whether one of the function's own statements is x.name(…).
func calls(f *ast.FuncDecl, name string) bool {
	for _, statement := range f.Body.List {
		if expr, ok := statement.(*ast.ExprStmt); ok {
			if call, ok := expr.X.(*ast.CallExpr); ok {
				if selector, ok := call.Fun.(*ast.SelectorExpr); ok && selector.Sel.Name == name {
					return true
				}
			}
		}
	}
	return false
}
