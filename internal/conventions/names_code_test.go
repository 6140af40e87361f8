package conventions

import (
	"go/ast"
	"go/constant"
	"go/types"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// This file finds the names that no generated list has, in the code itself.

var (
	variableName     = regexp.MustCompile(`^MTM_\w+$`)
	composedVariable = regexp.MustCompile(`\$\{(MTM_\w+)`)
	sessionSetting   = regexp.MustCompile(`^(mtm\.\w+)$|current_setting\('(mtm\.\w+)'`)
	routePattern     = regexp.MustCompile(`^(?:GET )?(/(?:[a-z/]+|\{\$\}))$`)
)

func (n names) addComposed(composeFile string) {
	for _, variable := range composedVariable.FindAllStringSubmatch(composeFile, -1) {
		n.add("compose-variable", variable[1])
	}
}

func (n names) addDeclared(programs []checked) {
	for _, p := range programs {
		for _, source := range p.sources {
			servesHTTP := !within(p.dir, "testcluster") && hasMux(source)
			for node := range ast.Preorder(source) {
				switch node := node.(type) {
				case *ast.BasicLit:
					n.addLiteral(p, node)
					if route := routePattern.FindStringSubmatch(p.textOf(node)); route != nil && servesHTTP {
						n.add("route", p.types.Name(), route[1])
					}
				case *ast.CallExpr:
					n.addCall(p, node, servesHTTP)
				}
			}
		}
	}
}

// hasMux reports whether a file registers routes.
func hasMux(source *ast.File) bool {
	for node := range ast.Preorder(source) {
		if word, is := node.(*ast.Ident); is && strings.HasSuffix(word.Name, "ServeMux") {
			return true
		}
	}
	return false
}

// textOf is the value of a constant string; empty for any other expression.
func (p checked) textOf(e ast.Expr) string {
	if value := p.info.Types[e].Value; value != nil && value.Kind() == constant.String {
		return constant.StringVal(value)
	}
	return ""
}

func (n names) addLiteral(p checked, literal *ast.BasicLit) {
	text := p.textOf(literal)
	if variableName.MatchString(text) {
		n.add("variable", text)
	}
	if text != "" && p.info.TypeOf(literal).String() == "mtm/sql/schema.Setting" {
		n.add("cluster-setting", text)
	}
	for _, setting := range sessionSetting.FindAllStringSubmatch(text, -1) {
		n.add("session-setting", setting[1]+setting[2])
	}
}

// addCall adds the fields of the JSON that call prints. They are listed under the first word of the name of its file, which for mtmctl is
// the command.
func (n names) addCall(p checked, call *ast.CallExpr, servesHTTP bool) {
	file := strings.FieldsFunc(path.Base(p.files.Position(call.Pos()).Filename), func(r rune) bool { return r == '_' || r == '.' })[0]
	switch callee := p.callee(call); {
	case callee == "mtm/cmd/mtmctl.show":
		n.addPrinted(p, "json mtmctl/"+file+" ", call.Args[1])
	case callee == "encoding/json.Marshal" && p.dir == "cmd/mtmctl":
		n.addPrinted(p, "json mtmctl/"+file+" ", call.Args[0])
	case callee == "(*encoding/json.Encoder).Encode" && servesHTTP:
		n.addPrinted(p, "json "+p.types.Name()+"/"+file+" ", call.Args[0])
	case strings.HasSuffix(callee, "/membership.Manager).Nodes"): // mtmctl passes it on unread
		n.addPrinted(p, "json mtmctl/nodes ", call)
	case strings.HasSuffix(callee, "/container.secret") && variableName.MatchString(p.textOf(call.Args[1])): // it also reads a file
		n.add("variable", p.textOf(call.Args[1])+"_FILE")
	}
}

// addPrinted adds the keys of a map literal, or the fields of any other value.
func (n names) addPrinted(p checked, prefix string, value ast.Expr) {
	literal, isLiteral := value.(*ast.CompositeLit)
	if _, isMap := p.info.TypeOf(value).Underlying().(*types.Map); !isLiteral || !isMap {
		n.addFields(prefix, p.info.TypeOf(value), nil)
		return
	}
	for _, element := range literal.Elts {
		entry := element.(*ast.KeyValueExpr)
		name := prefix + p.textOf(entry.Key)
		n.add(name)
		n.addFields(name+".", p.info.TypeOf(entry.Value), nil)
	}
}

// addFields adds the path of each field that has a name for JSON in the type of. outer has the structs around it.
func (n names) addFields(prefix string, of types.Type, outer []*types.Struct) {
	switch of := of.Underlying().(type) {
	case interface{ Elem() types.Type }: // a pointer, slice or map
		n.addFields(prefix, of.Elem(), outer)
	case *types.Struct:
		if slices.Contains(outer, of) {
			return
		}
		outer = append(outer, of)
		for i := range of.NumFields() {
			field := of.Field(i)
			name, _, _ := strings.Cut(reflect.StructTag(of.Tag(i)).Get("json"), ",")
			if name == "" && field.Embedded() {
				n.addFields(prefix, field.Type(), outer)
			} else if name != "" && name != "-" {
				n.add(prefix + name)
				n.addFields(prefix+name+".", field.Type(), outer)
			}
		}
	}
}
