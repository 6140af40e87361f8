package differential

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// wrapper is a way to run statements from within another.
type wrapper struct {
	name  string
	place place
	wrap  func(g *generator, inner []statement) []string
}

var wrappers = []wrapper{
	{"DO", inDo, func(_ *generator, inner []statement) []string { return do(plpgsql(inner)) }},
	{"EXECUTE", inDo, func(_ *generator, inner []statement) []string {
		var body string
		for _, s := range inner {
			body += "EXECUTE $e$" + s.sql + "$e$; "
		}
		return do(body)
	}},
	{"EXECUTE of several statements", inDo, func(_ *generator, inner []statement) []string {
		return do("EXECUTE $e$" + joinSQL(inner) + "$e$; ")
	}},
	{"exception blocks", inDo, func(g *generator, inner []statement) []string { return do(g.exceptionBlock(inner)) }},
	{"exception blocks in functions", anywhere, func(g *generator, inner []statement) []string {
		return g.routine("FUNCTION", "RETURNS void LANGUAGE plpgsql", "BEGIN "+g.exceptionBlock(inner)+"END", "SELECT")
	}},
	{"PL/pgSQL functions", anywhere, func(g *generator, inner []statement) []string {
		security := pick(g.rand, []string{"INVOKER", "DEFINER"})
		return g.routine("FUNCTION", "RETURNS void LANGUAGE plpgsql SECURITY "+security, "BEGIN "+plpgsql(inner)+"END", "SELECT")
	}},
	{"procedures", anywhere, func(g *generator, inner []statement) []string {
		return g.routine("PROCEDURE", "LANGUAGE plpgsql", "BEGIN "+plpgsql(inner)+"END", "CALL")
	}},
	{"SQL functions", anywhere, func(g *generator, inner []statement) []string {
		return g.routine("FUNCTION", "RETURNS void LANGUAGE sql", joinSQL(inner), "SELECT")
	}},
}

// procedural gives statements that run others: DO, or a routine and its call.
func (g *generator) procedural(ctx context.Context) []statement {
	w := pick(g.rand, wrappers)
	g.control(ctx, "SAVEPOINT wrapped")
	var inner []statement
	for range 1 + g.rand.IntN(3) {
		inner = append(inner, g.fromTemplate(ctx, w.place)...)
	}
	g.control(ctx, "ROLLBACK TO wrapped; RELEASE wrapped")
	var outer []statement
	for _, sql := range w.wrap(g, inner) {
		outer = append(outer, statement{sql: sql})
	}
	last := &outer[len(outer)-1]
	last.features = []string{w.name}
	for _, s := range inner {
		last.features = append(last.features, s.features...)
	}
	if !g.try(ctx, outer) {
		return g.fromTemplate(ctx, topLevel)
	}
	return outer
}

// exceptionBlock runs the statements, undoes them by an exception or a violated constraint, and at times runs them again in the handler.
// It traps those only: a refusal must reach the client.
func (g *generator) exceptionBlock(inner []statement) string {
	undone, handler := inner, "NULL; "
	if g.oneIn(2) { // the pause lets PostgreSQL stream the subtransaction before it aborts
		undone = slices.Concat(inner, []statement{g.ballast(), {sql: "SELECT pg_sleep(0.03)"}})
	}
	if g.oneIn(2) {
		handler = plpgsql(inner)
	}
	failure := "RAISE USING MESSAGE = 'undo'; EXCEPTION WHEN raise_exception"
	if g.oneIn(2) {
		failure = g.violation().sql + "; EXCEPTION WHEN integrity_constraint_violation"
	}
	return "BEGIN " + plpgsql(undone) + failure + " THEN " + handler + "END; "
}

func (g *generator) routine(kind, options, body, call string) []string {
	g.names++
	name := fmt.Sprintf("public.run%d()", g.names)
	return []string{fmt.Sprintf("CREATE %s %s %s AS $b$%s$b$", kind, name, options, body), call + " " + name}
}

func do(body string) []string { return []string{"DO $b$BEGIN " + body + "END$b$"} }

func plpgsql(statements []statement) (body string) {
	for _, s := range statements {
		if query, ok := strings.CutPrefix(s.sql, "SELECT "); ok {
			s.sql = "PERFORM " + query
		}
		body += s.sql + "; "
	}
	return body
}
