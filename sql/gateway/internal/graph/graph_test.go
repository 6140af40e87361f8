package graph_test

import (
	"math/rand/v2"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

func TestWhatAFunctionDoesItself(t *testing.T) {
	for _, c := range []struct {
		language, source, declared string // volatility and parallel safety
		want                       statement.Effects
	}{
		{"sql", "select 1", "su", 0},
		{"sql", "select 1", "vu", statement.Writes},
		{"sql", "select 'never ends", "su", statement.Obscure},
		{"plpgsql", "begin execute q; end", "su", statement.Obscure},
		{"plpython3u", "return 1", "su", statement.Obscure},
		{"c", "uuid_generate_v4", "vs", 0},
		{"c", "moddatetime", "vu", 0},
		{"c", "repack_trigger", "vu", 0},
		{"c", "repack_drop", "vu", statement.Writes | statement.LocksTable},
		{"c", "dblink_exec", "vu", statement.Lingers},
		{"c", "http_request", "vu", statement.Obscure},
		{"internal", "be_lo_create", "vu", statement.WritesLarge},
		{"internal", "set_config_by_name", "vu", statement.Sets},
		{"", "clock_timestamp", "vs", 0},
		{"", "pg_logical_slot_peek_changes", "vu", 0},
		{"", "pg_logical_slot_get_changes", "vu", statement.Lingers},
		{"", "pg_of_a_later_version", "vs", statement.Lingers},
		{"", "query_to_xml", "vu", statement.Obscure},
	} {
		f := graph.Function{Name: c.source, Language: c.language, Volatility: c.declared[0], Parallel: c.declared[1]}
		require.Equal(t, c.want, f.Read(c.source).Effects, c)
	}
}

// of is what source may do, and the settings that it may change.
func of(g *graph.Graph, source string) (facts graph.Facts, settings []string) {
	code := statement.ReadCode(source)
	facts.Direct = code.Effects
	graph.Roots(&code, func(n graph.Node, likely bool) {
		found := g.Walk(n)
		facts, settings = facts.And(found.As(likely)), append(settings, found.Settings...)
	})
	facts.Commands, facts.Session = 0, 0
	return facts, settings
}

func TestWhatAStatementReaches(t *testing.T) {
	objects := map[uint32]*graph.Object{}
	for i, f := range [][2]string{{"tells", "notify x; set a.b = 1; select loops()"}, {"loops", "select tells(); set role r"}, {"other", "set c.d = 1"}} {
		oid := uint32(i + 10)
		objects[oid] = graph.Function{OID: oid, Name: f[0], Language: "sql", Unary: true}.Object(statement.ReadCode(f[1]))
	}
	for name, n := range map[string]graph.Node{"shown": {Kind: graph.Use, OID: 7}, "fired": {Kind: graph.Write, OID: 8}, "<+>": {Kind: graph.Field, OID: 9}} {
		named := graph.Edge{From: graph.Node{Kind: graph.Use, Name: name}, To: graph.Node{Kind: graph.Use, OID: n.OID}}
		if n.Kind == graph.Field {
			named.From.Kind, named.To.Kind = graph.Field, graph.Field
		}
		objects[n.OID] = &graph.Object{Edges: []graph.Edge{named, {From: n, To: graph.Node{Kind: graph.Call, OID: 11}}}}
	}
	g := new(graph.Graph).With(objects)
	const both = statement.Unpreparable | statement.Sets
	for source, want := range map[string]graph.Facts{
		"select loops()": {Direct: both}, "select r.loops": {Direct: both}, "table shown": {Direct: both}, "select 1 <+> 2": {Direct: both},
		"delete from only s.fired": {Fired: both}, "execute format('insert into %I (a) values (1)', t)": {Fired: both},
		"select loops, 'tells()' from fired for update": {Direct: statement.LocksRows},
	} {
		facts, settings := of(g, source)
		if require.Equal(t, want, facts, source); want.May(statement.Sets) {
			require.Subset(t, settings, []string{"a.b", "role"}, source)
			require.NotContains(t, settings, "c.d", source)
		}
	}
}

func TestALongChainOfCallsNeedsNoStack(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(1 << 20))
	const length = 50_000
	call := func(oid uint32) graph.Node { return graph.Node{Kind: graph.Call, OID: oid} }
	objects := map[uint32]*graph.Object{length: {Code: &statement.Code{Effects: statement.Lingers}}}
	for oid := uint32(1); oid < length; oid++ {
		objects[oid] = &graph.Object{Edges: []graph.Edge{{From: call(oid), To: call(oid + 1)}}}
	}
	require.Equal(t, statement.Lingers, new(graph.Graph).With(objects).Walk(call(1)).Direct)
}

func TestUnknownMeansAnything(t *testing.T) {
	unknown := graph.Facts{Fired: statement.Obscure}
	require.True(t, unknown.May(statement.Lingers) && unknown.Runs(statement.ChangesRoles) && unknown.LosesWrites())
	traps, writes := graph.Facts{Direct: statement.Undoes}, graph.Facts{Refused: true}
	require.False(t, traps.LosesWrites() || writes.LosesWrites())
	require.True(t, traps.And(writes).LosesWrites())
}

// Objects are replaced at random. Each graph has the facts of its own objects, whatever is made of it later.
func TestFactsAreThoseOfAllThatIsReached(t *testing.T) {
	const size = 12
	node := func(i int) graph.Node { return graph.Node{Kind: graph.Call, OID: uint32(i + 1)} }
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		graphs, wanted := []*graph.Graph{{}}, [][size]statement.Effects{{}}
		edges := map[int][2]int{} // by the object that has it
		for range 40 {
			owner, edge := random.IntN(size), [2]int{random.IntN(size), random.IntN(size)}
			object := &graph.Object{Code: &statement.Code{Effects: 1 << owner}, Edges: []graph.Edge{{From: node(edge[0]), To: node(edge[1])}}}
			if edges[owner] = edge; random.IntN(5) == 0 {
				object = nil
				delete(edges, owner)
			}
			var want [size]statement.Effects
			for i := range edges {
				want[i] = 1 << i
			}
			for range size {
				for _, e := range edges {
					want[e[0]] |= want[e[1]]
				}
			}
			graphs, wanted = append(graphs, graphs[len(graphs)-1].With(map[uint32]*graph.Object{node(owner).OID: object})), append(wanted, want)
		}
		for at, g := range graphs {
			for i := range size {
				require.Equal(t, wanted[at][i], g.Walk(node(i)).Direct, "seed %d", seed)
			}
		}
	}
}
