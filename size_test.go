package mtm_test

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	maxFields    = 30
	maxMainLines = 1000
)

func TestStructsOfGatewayAndDaemonAreSmall(t *testing.T) {
	structs := 0
	for dir := range importsOfModule(t) {
		if !within(dir, "sql/gateway") && !within(dir, "cmd/mtmd") {
			continue
		}
		for _, name := range sourceFiles(t, dir) {
			positions := token.NewFileSet()
			file, err := parser.ParseFile(positions, name, nil, 0)
			require.NoError(t, err)
			for node := range ast.Preorder(file) {
				s, ok := node.(*ast.StructType)
				if !ok {
					continue
				}
				structs++
				if n := s.Fields.NumFields(); n > maxFields {
					t.Errorf("%s: a struct has %d fields, over %d: split it by job", positions.Position(s.Pos()), n, maxFields)
				}
			}
		}
	}
	require.NotZero(t, structs)
}

func TestDaemonMainOnlyAssembles(t *testing.T) {
	lines := 0
	for _, name := range sourceFiles(t, "cmd/mtmd") {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		lines += bytes.Count(text, []byte("\n"))
	}
	require.Less(t, lines, maxMainLines, "move what is not assembly to cmd/mtmd/internal")
}

// within reports whether dir is parent or below it.
func within(dir, parent string) bool { return dir == parent || strings.HasPrefix(dir, parent+"/") }

// sourceFiles lists the Go files of dir, without tests.
func sourceFiles(t *testing.T, dir string) (names []string) {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	for _, name := range all {
		if !strings.HasSuffix(name, "_test.go") {
			names = append(names, name)
		}
	}
	require.NotEmpty(t, names, dir)
	return names
}
