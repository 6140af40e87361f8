package differential

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
)

const (
	attempts   = 40 // templates tried for one that succeeds
	maxNested  = 2  // savepoints within savepoints
	spillEvery = 15 // of so many transactions one is a spilledRollback, which chance alone makes too seldom
)

// generator writes the transactions of one episode. Its choices depend on the seed and on the plain server's catalog only.
type generator struct {
	rand     *rand.Rand
	spelling *rand.Rand // apart from rand, so that a seed keeps its statements when the speller changes
	pin      pin
	features []feature
	names    int // used for objects so far
	keys     int // used for rows so far
	drafted  int // transactions so far

	db      *pgx.Conn // the plain server's session, in which transactions are drafted
	catalog catalog   // nil if the draft has changed since it was read
	err     error     // the first failure of the draft itself; once it is set, nothing more is run
}

func newGenerator(seed uint64, features []feature) *generator {
	r := rand.New(rand.NewPCG(seed, 0))
	return &generator{rand: r, spelling: rand.New(rand.NewPCG(seed, 1)), pin: pick(r, pins), features: features, names: 10}
}

func pick[T any](r *rand.Rand, among []T) T { return among[r.IntN(len(among))] }

func (g *generator) oneIn(n int) bool { return g.rand.IntN(n) == 0 }

// transaction drafts the next transaction in the session db, and leaves no trace there but in sequences.
func (g *generator) transaction(ctx context.Context, db *pgx.Conn) (transaction, error) {
	g.db = db
	g.control(ctx, "BEGIN")
	var txn transaction
	if g.drafted++; g.drafted%committingEvery == 0 {
		txn = g.committing(ctx)
		g.control(ctx, "ROLLBACK")
		return txn, g.err
	}
	switch n := g.rand.IntN(20); {
	case g.drafted%spillEvery == spillEvery/2:
		txn = g.oneByOne(g.spilledRollback(ctx))
	case n < 10:
		txn = g.oneByOne(g.block(ctx, ownRequest))
	case n < 12:
		txn = transaction{{protocol: pick(g.rand, protocols), statements: g.block(ctx, topLevel)}}
	case n < 15:
		txn = transaction{{protocol: pick(g.rand, protocols), statements: g.steps(ctx, 2+g.rand.IntN(3), topLevel, maxNested)}}
	default:
		txn = g.autocommit(ctx)
	}
	g.control(ctx, "ROLLBACK")
	respell(g.spelling, txn)
	return txn, g.err
}

// oneByOne sends each statement in a request of its own.
func (g *generator) oneByOne(statements []statement) (txn transaction) {
	usual := pick(g.rand, protocols)
	for _, s := range statements {
		r := request{protocol: usual, statements: []statement{s}}
		if s.param != "" {
			r.protocol = extended
		}
		if s.then == goOn && g.oneIn(60) {
			r.statements[0].then = restartAtOnce
		}
		txn = append(txn, r)
	}
	return txn
}

func (g *generator) autocommit(ctx context.Context) transaction {
	var statements []statement
	if g.oneIn(3) {
		statements = g.procedural(ctx)
	} else {
		statements = g.fromTemplate(ctx, alone)
	}
	if len(statements) == 1 {
		return g.oneByOne(statements)
	}
	return transaction{{protocol: pick(g.rand, protocols), statements: statements}}
}

func (g *generator) block(ctx context.Context, at place) []statement {
	begin := pick(g.rand, []string{"BEGIN", "BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE"})
	body := g.steps(ctx, 2+g.rand.IntN(5), at, 0)
	if g.oneIn(15) {
		body = append(body, g.failing(ctx)...)
	}
	end := statement{sql: "COMMIT"}
	switch n := g.rand.IntN(20); {
	case n == 0:
		end.sql = "ROLLBACK"
	case n < 3 && at == ownRequest:
		end.sql = prepareSQL
	}
	return slices.Concat([]statement{{sql: begin}}, body, []statement{end})
}

func (g *generator) steps(ctx context.Context, count int, at place, depth int) (all []statement) {
	for range count {
		switch n := g.rand.IntN(20); {
		case n < 3 && depth < maxNested:
			all = append(all, g.savepoint(ctx, at, depth)...)
		case n >= 16:
			all = append(all, g.procedural(ctx)...)
		default:
			all = append(all, g.fromTemplate(ctx, at)...)
		}
	}
	return all
}

// savepoint is a subtransaction that is released or rolled back, at times after PostgreSQL has streamed it.
func (g *generator) savepoint(ctx context.Context, at place, depth int) []statement {
	name := "p" + strconv.Itoa(depth)
	all := []statement{g.control(ctx, "SAVEPOINT "+name)}
	all = append(all, g.steps(ctx, 1+g.rand.IntN(3), at, depth+1)...)
	large := g.oneIn(2)
	if large {
		all = append(all, g.ballast())
	}
	if g.oneIn(3) {
		return append(all, g.control(ctx, "RELEASE "+name))
	}
	if at == ownRequest && g.oneIn(3) { // an error would end a request of several statements
		all = append(all, g.failing(ctx)...)
	} else if large {
		all[len(all)-1].then = awaitDecoding
	}
	return append(all, g.control(ctx, "ROLLBACK TO "+name))
}

// ballast takes a transaction above the streaming threshold. It need not be drafted: nothing reads its table.
func (g *generator) ballast() statement {
	if g.oneIn(10) {
		return statement{sql: g.fill(largeValue)[0], features: []string{largeValues}}
	}
	return statement{sql: g.fill(ballast)[0]}
}

// spilledRollback is a block that rolls back to a savepoint what PostgreSQL has spilled to disk and then streamed: by turns a large value,
// and many rows that a new walsender has read.
func (g *generator) spilledRollback(ctx context.Context) []statement {
	all := append([]statement{{sql: "BEGIN"}}, g.steps(ctx, g.rand.IntN(2), ownRequest, maxNested)...)
	all = append(all, g.control(ctx, "SAVEPOINT spilled"))
	if g.drafted/spillEvery%2 == 0 {
		all = append(all, g.steps(ctx, g.rand.IntN(3), ownRequest, maxNested)...)
		all = append(all, statement{sql: g.fill(largeValue)[0], features: []string{largeValues}, then: awaitDecoding})
	} else {
		sql := g.fill(spilledRows)
		all = append(all, statement{sql: sql[0], then: restartDecoded}, statement{sql: sql[1], then: awaitDecoding})
	}
	all = append(all, g.control(ctx, "ROLLBACK TO spilled"))
	return append(append(all, g.steps(ctx, 1, ownRequest, maxNested)...), statement{sql: "COMMIT"})
}

// fromTemplate gives the statements of a template that can stand at a place and that succeeds; they stay done in the draft.
func (g *generator) fromTemplate(ctx context.Context, at place) []statement {
	for range attempts {
		statements, from := g.candidate(ctx, at)
		if len(statements) > 0 && (from == alone || g.try(ctx, statements)) {
			return statements
		}
	}
	return []statement{{sql: "SELECT 1"}}
}

// failing gives a statement that fails where the draft stands.
func (g *generator) failing(ctx context.Context) []statement {
	if g.oneIn(2) {
		return []statement{g.violation()}
	}
	for range attempts {
		statements, _ := g.candidate(ctx, topLevel)
		if len(statements) != 1 {
			continue
		}
		g.control(ctx, "SAVEPOINT failing")
		ok := g.try(ctx, statements)
		g.control(ctx, "ROLLBACK TO failing; RELEASE failing")
		if !ok {
			return statements
		}
	}
	return []statement{{sql: "SELECT 1 / 0"}}
}

// violation gives a statement that violates a constraint, whatever the draft has done.
func (g *generator) violation() statement {
	return statement{sql: g.fill("{violation}")[0], features: []string{caughtErrors}}
}

func (g *generator) candidate(ctx context.Context, at place) (statements []statement, from place) {
	if g.catalog == nil && g.err == nil {
		g.catalog, g.err = readCatalog(ctx, g.db)
	}
	f := g.feature(at)
	for _, sql := range g.fill(pick(g.rand, f.templates)) {
		s := statement{sql: sql, features: []string{f.name}}
		if f.place == ownRequest {
			g.keys++
			s.param = strconv.Itoa(9 + g.keys)
		}
		statements = append(statements, s)
	}
	return statements, f.place
}

// feature chooses by weight among those that can stand at a place.
func (g *generator) feature(at place) (chosen feature) {
	total := 0
	for _, f := range g.features {
		if f.place < at {
			continue
		}
		if total += f.weight; g.rand.IntN(total) < f.weight {
			chosen = f
		}
	}
	return chosen
}

// try runs statements in the draft, and undoes them all if one fails.
func (g *generator) try(ctx context.Context, statements []statement) bool {
	before := g.catalog
	g.control(ctx, "SAVEPOINT try")
	for _, s := range statements {
		if g.err != nil {
			return false
		}
		var got answer
		if got, g.err = (request{protocol: extended, statements: []statement{s}}).send(ctx, g.db.PgConn()); got.err == nil {
			continue
		}
		if got.syntaxError() {
			g.err = fmt.Errorf("a template is wrong: %s: %w", s.sql, got.err)
		}
		g.control(ctx, "ROLLBACK TO try; RELEASE try")
		g.catalog = before
		return false
	}
	g.control(ctx, "RELEASE try")
	return true
}

// control runs a statement of transaction control in the draft.
func (g *generator) control(ctx context.Context, sql string) statement {
	if g.err == nil {
		g.err = g.db.PgConn().Exec(ctx, sql).Close()
	}
	g.catalog = nil
	return statement{sql: sql}
}
