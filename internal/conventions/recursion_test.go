package conventions

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// recursions has each cycle of calls in the programs, named by the first of its functions in the alphabet, and what bounds its depth.
// A stack overflow ends a Go process, and recover does not catch it, so no input may choose a depth.
var recursions = map[string]string{
	"operator/container: resolved":        "the directories of one path",
	"cmd/mtmctl: helpToMarkdown":          "the tree of commands",
	"cmd/mtmctl: commands":                "one level, when the command runs",
	"internal/text/units: ExtendCommand":  "the tree of commands",
	"internal/text/public: Text":          "how often the code has wrapped one error",
	"internal/text/anybytes: changeTexts": "the 10,000 levels that encoding/json and protobuf decode",

	"coordinator/journal: cursor.frame":          "segSparse records",
	"coordinator: Node.abort":                    "the transactions under way",
	"coordinator: Node.depsFirst.place":          "the undecided transactions",
	"coordinator: Node.tellLocks":                "one level: a batch holds no batch",
	"generations: Machine.beat":                  "a node's vote for itself, once a campaign",
	"generations: grow":                          "mtm.MaxNodes",
	"daemon/locking/lockwatch: components.visit": "the sessions that wait",
	"daemon/engine: certifier.observe":           "one level: a group holds no group",
	"daemon/engine: loop.carry":                  "one level: the first part needs no sync",
	"logrep/internal/executor: Session.endCall":  "one level: it first takes the collected statements",
	"logrep/internal/textform: Part.at":          "the nesting of a value's type, which PostgreSQL has printed recursively",

	"logrep/rowsync: Snapshot.unreadable":            "63 levels: each halves a range of 64-bit numbers",
	"logrep/internal/ddltext: WithoutRows":           "one level: the rest does not begin with EXPLAIN",
	"sql/gateway/internal/backend: Line.AddStep":     "one level: the line is no longer bare",
	"sql/gateway/internal/login: Socket":             "the wrappers of one connection",
	"sql/gateway/internal/plan: State.noteSettings":  "one level: no saved name is AllSettings",
	"sql/gateway/internal/procedure: rewriter.hooks": "maxBlocks",
	"sql/gateway/internal/session: commit.chores":    "the number of features",
	"sql/gateway: driver.call":                       "one level: a call's input is a bystander's, which calls in a new goroutine",
	"sql/statement: Code.read":                       "maxNesting",
	"sql/statement: classify":                        "maxInner",
	"sql/statement: words.allWords":                  "its argument, at most maxNesting",
	"sql/statement: words.fromItems":                 "maxJoinDepth",

	"internal/network/socket: side.expireIfDue":                   byTimer,
	"daemon/engine: actor.hurry":                                  byTimer,
	"daemon/engine: gate.limitOpenCommit":                         byTimer,
	"sql/gateway/internal/feature/advisory: Feature.releaseEnded": byTimer,
	"sql/gateway: driver.watchHangUp.look":                        byTimer,

	"sql/gateway/internal/session: Session.askUntil":     asNextState,
	"sql/gateway/internal/session: Session.askUntil.try": asNextState,
	"sql/gateway/internal/session: Session.awaitTurn":    asNextState,
	"sql/gateway/internal/session: Session.chain.try":    asNextState,
	"sql/gateway/internal/session: Session.chores":       asNextState,
	"sql/gateway/internal/session: Session.run":          asNextState,
	"sql/gateway/internal/session: commit.abort":         asNextState,
	"sql/gateway/internal/session: commit.choose":        asNextState,
	"sql/gateway/internal/session: commit.lastWrites":    asNextState,
	"sql/gateway/internal/session: commit.sendParts":     asNextState,
	"sql/gateway/internal/session: distribution.obey":    asNextState,
	"sql/gateway/internal/session: receiver.vet":         asNextState,
	"sql/gateway/internal/session: script.act":           asNextState,
	"sql/gateway/internal/session: sender.sendAll":       asNextState,
	"sql/gateway/internal/session: trial.again":          asNextState,
	"sql/gateway/internal/session: wrapped.again":        asNextState,
}

const (
	byTimer     = "no depth: a timer makes the call"
	asNextState = "no depth: the call is the session's next state, which its loop enters"
)

// The test follows functions, methods and local variables that hold a function. It does not follow interfaces or fields.
func TestEveryRecursionHasABound(t *testing.T) {
	var found []string
	for _, p := range product(t) {
		for _, cycle := range callsOf(p.types.Path(), p.sources, p.info).cycles() {
			name := p.dir + ": " + cycle[0]
			found = append(found, name)
			if recursions[name] == "" {
				t.Errorf("%s is recursive, through %v: write a loop, or bound the depth and add it to recursions", name, cycle)
			}
		}
	}
	for name := range recursions {
		require.Contains(t, found, name, "it is no longer recursive: remove it from recursions")
	}
}

// callGraph has the functions that each function of one package mentions. Packages import no cycle, so none crosses their borders.
type callGraph map[string][]string

// cycles returns the sets of functions that reach each other, each sorted.
func (g callGraph) cycles() (cycles [][]string) {
	reaches := map[string]map[string]bool{}
	for from := range g {
		seen := map[string]bool{}
		for todo := slices.Clone(g[from]); len(todo) > 0; todo = todo[1:] {
			if !seen[todo[0]] {
				seen[todo[0]], todo = true, append(todo, g[todo[0]]...)
			}
		}
		reaches[from] = seen
	}
	for from, seen := range reaches {
		cycle := slices.DeleteFunc(slices.Sorted(maps.Keys(seen)), func(to string) bool { return !reaches[to][from] })
		if len(cycle) > 0 && cycle[0] == from {
			cycles = append(cycles, cycle)
		}
	}
	return cycles
}

func callsOf(path string, sources []*ast.File, info *types.Info) callGraph {
	g := callGraph{}
	nameOf := func(f *types.Func) string {
		return strings.NewReplacer(path+".", "", "(", "", "*", "", ")", "").Replace(f.Origin().FullName())
	}
	for _, source := range sources {
		for _, declaration := range source.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok {
				continue
			}
			outer := nameOf(info.Defs[function.Name].(*types.Func))
			link := func(from string, body ast.Node) {
				for node := range ast.Preorder(body) {
					word, _ := node.(*ast.Ident)
					switch used := info.Uses[word].(type) {
					case *types.Func:
						g[from] = append(g[from], nameOf(used))
					case *types.Var:
						if !used.IsField() && from != outer {
							g[from] = append(g[from], outer+"."+used.Name())
						}
					}
				}
			}
			link(outer, function)
			for node := range ast.Preorder(function) { // a closure can call itself only through a variable that was declared before
				if set, ok := node.(*ast.AssignStmt); ok && set.Tok == token.ASSIGN {
					variable, _ := set.Lhs[0].(*ast.Ident)
					if closure, ok := set.Rhs[0].(*ast.FuncLit); ok && variable != nil {
						link(outer+"."+variable.Name, closure)
					}
				}
			}
		}
	}
	return g
}
