package main

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// fewTests is the most tests that can share a declaration as a part of their own. A declaration that more tests use is a helper.
const fewTests = 3

// changedTests returns the tests of a directory that have changed, or that use a changed declaration of its test files, directly or not.
// The map before has the earlier text of each file that differs, which is empty for a new file. Comments, layout and moves between files
// are no change.
func changedTests(source fs.FS, dir string, before map[string]string) (map[string]urgency, error) {
	names, err := fs.Glob(source, path.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	files := token.NewFileSet()
	old := map[string]bool{}
	for name, text := range before {
		if file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution); err == nil { // else all of the file is new
			for _, d := range declarationsOf(files, file, text) {
				old[d.code] = true
			}
		}
	}
	packages := map[string]*testPackage{} // a directory can have package x and package x_test
	for _, name := range names {
		text, err := fs.ReadFile(source, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if packages[file.Name.Name] == nil {
			packages[file.Name.Name] = new(testPackage)
		}
		p := packages[file.Name.Name]
		p.files = append(p.files, file)
		for _, d := range declarationsOf(files, file, string(text)) {
			p.declarations = append(p.declarations, d)
			if _, differs := before[name]; differs && !old[d.code] {
				p.changed = append(p.changed, d.name)
			}
		}
	}
	tests := map[string]urgency{}
	for _, p := range packages {
		users := p.users(files)
		for _, name := range p.changed {
			using, u := testsUsing(name, users), named
			if len(using) <= fewTests {
				u = required
			}
			for _, test := range using {
				if earlier, ok := tests[test]; !ok || u < earlier {
					tests[test] = u
				}
			}
		}
	}
	return tests, nil
}

type testPackage struct {
	files        []*ast.File
	declarations []declaration
	changed      []string // names of declarations
}

// declaration is a function, type, variable or constant. A method counts as a part of its type, and has the type's name.
type declaration struct {
	name string
	node ast.Node
	code string // its tokens
}

func declarationsOf(files *token.FileSet, file *ast.File, text string) (all []declaration) {
	add := func(name string, node ast.Node) {
		all = append(all, declaration{name, node, tokensOf(text[files.Position(node.Pos()).Offset:files.Position(node.End()).Offset])})
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			if decl.Recv != nil {
				name, _, _ = strings.Cut(strings.TrimLeft(types.ExprString(decl.Recv.List[0].Type), "*"), "[")
			}
			add(name, decl)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					add(spec.Name.Name, spec)
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						add(name.Name, spec)
					}
				}
			}
		}
	}
	return all
}

// tokensOf is Go code without its comments and layout.
func tokensOf(code string) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(code)), []byte(code), nil, 0)
	var b strings.Builder
	for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
		b.WriteString(kind.String() + " " + text + " ")
	}
	return b.String()
}

// users maps the name of each declaration to the names of those that refer to it. The type checker tells such references from local
// names. It gets no imports, so it reports errors, which do not matter here.
func (p *testPackage) users(files *token.FileSet) map[string][]string {
	info := types.Info{Uses: map[*ast.Ident]types.Object{}}
	checked, _ := (&types.Config{Error: func(error) {}}).Check("", files, p.files, &info)
	users := map[string][]string{}
	for _, d := range p.declarations {
		for node := range ast.Preorder(d.node) {
			if ident, ok := node.(*ast.Ident); ok && info.Uses[ident] != nil && info.Uses[ident].Parent() == checked.Scope() {
				users[ident.Name] = append(users[ident.Name], d.name)
			}
		}
	}
	return users
}

// testsUsing returns the tests among a declaration and all that depend on it.
func testsUsing(name string, users map[string][]string) []string {
	reached := []string{name}
	for i := 0; i < len(reached); i++ {
		for _, user := range users[reached[i]] {
			if !slices.Contains(reached, user) {
				reached = append(reached, user)
			}
		}
	}
	return slices.DeleteFunc(reached, func(name string) bool { return !isTest(name) })
}
