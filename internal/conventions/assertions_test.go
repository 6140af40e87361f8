package conventions

import (
	"go/ast"
	"go/types"
	"slices"
	"testing"
)

// standardAbilities are methods that the standard library gives to some of its types only, and itself finds by assertion.
var standardAbilities = []string{"CloseWrite", "Unwrap"}

// A method that is found by type assertion can be renamed without a compiler's error, and what it did is then silently left out.
func TestNoMethodIsFoundByAssertion(t *testing.T) {
	for _, p := range product(t) {
		if p.dir == "proto/mtmpb" { // gRPC's generated code asserts what its typed functions have registered
			continue
		}
		for _, source := range p.sources {
			for node := range ast.Preorder(source) {
				for _, wanted := range p.assertedBy(node) {
					if method := ownMethod(wanted); method != "" {
						t.Errorf("%s finds the method %s by assertion: declare it in the type of the value", p.files.Position(node.Pos()), method)
					}
				}
			}
		}
	}
}

// assertedBy lists the types that node asks a value for.
func (p checked) assertedBy(node ast.Node) (wanted []types.Type) {
	switch node := node.(type) {
	case *ast.TypeAssertExpr:
		if node.Type != nil {
			wanted = append(wanted, p.info.TypeOf(node.Type))
		}
	case *ast.CaseClause:
		for _, e := range node.List {
			if p.info.Types[e].IsType() {
				wanted = append(wanted, p.info.TypeOf(e))
			}
		}
	case *ast.CallExpr:
		switch p.callee(node) {
		case "errors.AsType", "reflect.TypeAssert":
			if results, is := p.info.TypeOf(node).(*types.Tuple); is {
				wanted = append(wanted, results.At(0).Type())
			}
		case "errors.As":
			if target, is := p.info.TypeOf(node.Args[1]).(*types.Pointer); is {
				wanted = append(wanted, target.Elem())
			}
		}
	}
	return wanted
}

// ownMethod names a method that this module declares in the interface wanted, if that is one.
func ownMethod(wanted types.Type) string {
	abilities, isInterface := wanted.Underlying().(*types.Interface)
	if _, isParameter := wanted.(*types.TypeParam); !isInterface || isParameter {
		return ""
	}
	for method := range abilities.Methods() {
		if method.Pkg() == nil || slices.Contains(standardAbilities, method.Name()) {
			continue
		}
		if _, inside := insideModule(method.Pkg().Path()); inside {
			return method.Name()
		}
	}
	return ""
}
