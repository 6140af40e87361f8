package graph_test

import (
	"math/rand/v2"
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

func TestWhatAStatementReaches(t *testing.T) {
	g := graph.New()
	for oid, f := range [][2]string{{"tells", "notify x; set a.b = 1; select loops()"}, {"loops", "select tells(); set role r"}, {"other", "set c.d = 1"}} {
		g.AddFunction(graph.Function{OID: uint32(oid), Name: f[0], Language: "sql", Unary: true}, statement.ReadCode(f[1]))
	}
	for name, n := range map[string]graph.Node{"shown": {Kind: graph.Use, OID: 7}, "fired": {Kind: graph.Write, OID: 8}, "<+>": {Kind: graph.Field, OID: 9}} {
		g.AddName(n, name)
		g.Link(n, graph.Node{Kind: graph.Call, OID: 1})
	}
	const both = statement.Unpreparable | statement.Sets
	for source, want := range map[string]graph.Facts{
		"select loops()": {Direct: both}, "select r.loops": {Direct: both}, "table shown": {Direct: both}, "select 1 <+> 2": {Direct: both},
		"delete from only s.fired": {Fired: both}, "execute format('insert into %I (a) values (1)', t)": {Fired: both},
		"select loops, 'tells()' from fired for update": {Direct: statement.LocksRows},
	} {
		code := statement.ReadCode(source)
		if require.Equal(t, want, g.Of(code), source); want.May(statement.Sets) {
			require.Equal(t, []string{"a.b", "role"}, g.Settings(code), source)
		}
	}
}

func TestUnknownMeansAnything(t *testing.T) {
	unknown := graph.Facts{Fired: statement.Obscure}
	require.True(t, unknown.May(statement.Lingers) && unknown.Runs(statement.ChangesRoles) && unknown.LosesWrites())
	traps, writes := graph.Facts{Direct: statement.Undoes}, graph.Facts{Refused: true}
	require.False(t, traps.LosesWrites() || writes.LosesWrites())
	require.True(t, traps.And(writes).LosesWrites())
}

func TestFactsAreThoseOfAllThatIsReached(t *testing.T) {
	const size = 12
	node := func(i int) graph.Node { return graph.Node{Kind: graph.Call, OID: uint32(i)} }
	for seed := range uint64(200) {
		random, g := rand.New(rand.NewPCG(seed, 0)), graph.New()
		var want [size]statement.Effects
		var edges [][2]int
		for _, i := range random.Perm(size) {
			edge := [2]int{random.IntN(size), random.IntN(size)}
			want[i], edges = 1<<i, append(edges, edge)
			g.Link(node(edge[0]), node(edge[1]))
			g.Mark(node(i), graph.Facts{Direct: want[i]})
		}
		for range size {
			for _, e := range edges {
				want[e[0]] |= want[e[1]]
			}
		}
		for i := range size {
			require.Equal(t, want[i], g.At(node(i)).Direct, "seed %d", seed)
		}
	}
}
