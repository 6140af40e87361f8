package differential

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

const (
	// Of so many transactions one is a call that commits.
	committingEvery = 10
	committingCalls = "procedures that commit"
)

// committing is a CALL or DO whose parts each end with COMMIT or ROLLBACK. A part that commits leaves its mark in the journal, and no part before
// a mark runs again, so the call can be repeated after 40001.
type committing struct {
	mark  string
	parts []string
}

// committing drafts such a call. It is respelt within the limits of docs/functions.md.
func (g *generator) committing(ctx context.Context) transaction {
	g.names++
	call := &committing{mark: fmt.Sprintf("run%d ", g.names)}
	features := []string{committingCalls}
	for n := range 2 + g.rand.IntN(3) {
		g.control(ctx, "SAVEPOINT part")
		inner := append(g.fromTemplate(ctx, anywhere), g.fromTemplate(ctx, anywhere)...)
		if n == 0 {
			inner = append(inner, g.onLargeObject(ctx)...)
		}
		code, mark := plpgsql(inner), literal(fmt.Sprint(call.mark, n))
		if hidesQuote(code) || g.oneIn(4) {
			g.control(ctx, "ROLLBACK TO part")
			code += "ROLLBACK; "
		} else {
			code = "INSERT INTO fixture.journal (c1) VALUES (" + mark + "); " + code + pick(g.rand, []string{"COMMIT; ", "COMMIT; ", "COMMIT AND CHAIN; "})
			for _, s := range inner {
				features = append(features, s.features...)
			}
		}
		if !hidesQuote(code) {
			call.parts = append(call.parts, fmt.Sprintf("IF NOT EXISTS (SELECT FROM fixture.journal WHERE %s AND c1 >= %s) THEN %sEND IF; ", call.marks(), mark, code))
		}
	}
	body := "BEGIN " + strings.Join(call.parts, "") + plpgsql(g.fromTemplate(ctx, anywhere)) + "END"
	spelt := speller{g.spelling, 4}.code(body)
	if hidesQuote(spelt) {
		spelt = body
	}
	if hidesQuote(body) {
		return single("SELECT 1")
	}
	before, after, last := "DO $b$", "$b$", ""
	if g.oneIn(2) {
		name := "public." + strings.TrimSpace(call.mark) + "()"
		before, last = "CREATE OR REPLACE PROCEDURE "+name+" LANGUAGE plpgsql AS $b$", "CALL "+name
	}
	statements := []statement{{sql: before + body + after, spelt: before + spelt + after}}
	if last != "" {
		statements = append(statements, statement{sql: last})
	}
	var txn transaction
	for _, s := range statements {
		txn = append(txn, request{protocol: pick(g.rand, protocols), statements: []statement{s}})
	}
	end := &txn[len(txn)-1]
	end.statements[0].features, end.call = features, call
	return txn
}

// onLargeObject gives statements that chance alone makes too seldom, and whose changes a commit sends in a way of their own.
func (g *generator) onLargeObject(ctx context.Context) []statement {
	all := g.features
	defer func() { g.features = all }()
	if g.features = slices.DeleteFunc(slices.Clone(all), func(f feature) bool { return f.name != largeObjects }); len(g.features) == 0 {
		return nil
	}
	return g.fromTemplate(ctx, anywhere)
}

// hidesQuote reports whether code has a backslash before a quote, with which it may not commit.
func hidesQuote(code string) bool { return strings.Contains(code, `\'`) }

func (c *committing) marks() string { return "pg_catalog.starts_with(c1, " + literal(c.mark) + ")" }

// follow has the plain server run the parts that the cluster has committed before it refused one.
func (c *committing) follow(ctx context.Context, cluster, plain *pgx.Conn) error {
	var last *string
	if err := cluster.QueryRow(ctx, "SELECT max(c1) FROM fixture.journal WHERE "+c.marks(), pgx.QueryExecModeExec).Scan(&last); err != nil || last == nil {
		return err
	}
	var done string
	for _, part := range c.parts {
		if done += part; strings.Contains(part, literal(*last)) {
			break
		}
	}
	return plain.PgConn().Exec(ctx, do(done)[0]).Close()
}
