package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
)

func TestEachWarningIsDeclaredOnceAndInFull(t *testing.T) {
	seen := map[string]bool{}
	for _, d := range overview.Declarations() {
		name := string(d.Code) + "/" + string(d.Cause)
		require.False(t, seen[name], "%s is declared twice", name)
		seen[name] = true
		require.Regexp(t, `^[a-z0-9_]+/[a-z0-9_]*$`, name)
		require.NotContains(t, []string{warningSections[d.Section], d.Meaning, d.Remedy, d.Page}, "", "%s lacks a section, meaning, remedy or page", name)
		isCause := d.Section == overview.OfCauses
		require.True(t, isCause == (d.Cause != "") && isCause == (d.Excerpt != ""), "%s: Cause and Excerpt go with DeclareCause", name)
	}
}

// TestOnlyDeclaredWarningsAreRaised reads the source: the fields of a Warning are released, so the compiler cannot protect them.
func TestOnlyDeclaredWarningsAreRaised(t *testing.T) {
	files, declared := token.NewFileSet(), 0
	for _, file := range filesOfWarnings(t, files) {
		ast.Inspect(file, func(node ast.Node) bool {
			if call, is := node.(*ast.CallExpr); is && (names(call.Fun, "Declare") || names(call.Fun, "DeclareCause")) {
				declared++
			}
			if makesWarning(node) {
				t.Errorf("%s: declare the warning with overview.Declare, and raise it with its kind's New", files.Position(node.Pos()))
			}
			return true
		})
	}
	require.Len(t, overview.Declarations(), declared, "a warning is declared inside a function, or in a package that mtmd does not link")
}

// filesOfWarnings parses package overview and the files that import it, without tests and the file that implements WarningKind.
func filesOfWarnings(t *testing.T, files *token.FileSet) (all []*ast.File) {
	t.Helper()
	visit := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, "/overview/declare.go") {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(source), `/overview"`) && filepath.Base(filepath.Dir(path)) != "overview" {
			return err
		}
		file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		all = append(all, file)
		return err
	}
	for _, root := range []string{"../../admin", "../../cmd", "../../daemon", "../../operator"} {
		require.NoError(t, filepath.WalkDir(root, visit))
	}
	return all
}

// makesWarning reports whether node is a literal of a Warning with fields, or sets a field Code or Cause to a literal or one of overview's codes.
func makesWarning(node ast.Node) bool {
	switch n := node.(type) {
	case *ast.CompositeLit:
		if list, is := n.Type.(*ast.ArrayType); is && names(list.Elt, "Warning") {
			return slices.ContainsFunc(n.Elts, func(e ast.Expr) bool { _, is := e.(*ast.CompositeLit); return is })
		}
		return names(n.Type, "Warning") && len(n.Elts) > 0
	case *ast.AssignStmt:
		for i, left := range n.Lhs {
			if field, is := left.(*ast.SelectorExpr); is && (field.Sel.Name == "Code" || field.Sel.Name == "Cause") && i < len(n.Rhs) && isCode(n.Rhs[i]) {
				return true
			}
		}
	}
	return false
}

func isCode(e ast.Expr) bool {
	if conversion, is := e.(*ast.CallExpr); is {
		e = conversion.Fun
	}
	_, isLiteral := e.(*ast.BasicLit)
	return isLiteral || strings.HasPrefix(nameInOverview(e), "Code") || names(e, "CauseName")
}

func names(e ast.Expr, name string) bool { return nameInOverview(e) == name }

// nameInOverview is the X of the expression X or overview.X, and otherwise empty.
func nameInOverview(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		if pkg, is := e.X.(*ast.Ident); is && pkg.Name == "overview" {
			return e.Sel.Name
		}
	}
	return ""
}
