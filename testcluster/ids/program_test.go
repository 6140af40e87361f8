package ids

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	patience = time.Minute // for one statement

	// A limit of mtm: the gateway may cancel and repeat a single INSERT that takes longer, which leaves a gap in a dense sequence.
	slowStatement = 20 * time.Millisecond
)

// kind is a column's type, and the options of its sequence. Without options, the column may be a serial one.
type kind struct {
	column, options string
	definition
}

var kinds = []kind{
	{"bigint", "", definition{1, 1, math.MaxInt64, 1, 1, 1, false}},
	{"int", "", definition{1, 1, math.MaxInt32, 1, 1, 1, false}},
	{"int", "", definition{1, 1, math.MaxInt32, 1, 1, 1, false}},
	{"smallint", "", definition{1, 1, math.MaxInt16, 1, 1, 1, false}},
	{"bigint", "INCREMENT 50", definition{1, 1, math.MaxInt64, 1, 50, 1, false}},
	{"int", "INCREMENT 16 START 1000", definition{1, 1, math.MaxInt32, 1000, 16, 1, false}},
	{"int", "INCREMENT 2 MINVALUE -100 START -7", definition{1, -100, math.MaxInt32, -7, 2, 1, false}},
	{"bigint", "INCREMENT -1", definition{-1, 1, math.MaxInt64, 1, 1, 1, false}},
	{"int", "INCREMENT -3 MINVALUE 1 MAXVALUE 900000", definition{-1, -900000, -1, -900000, 3, 1, false}},
	{"bigint", "CACHE 20", definition{1, 1, math.MaxInt64, 1, 1, 20, false}},
	{"int", "MAXVALUE 9999", definition{1, 1, 9999, 1, 1, 1, false}},
	{"int", "MAXVALUE 200", definition{1, 1, 200, 1, 1, 1, false}},
	{"int", "MAXVALUE 12", definition{1, 1, 12, 1, 1, 1, false}},
	{"int", "MAXVALUE 999 CYCLE", definition{1, 1, 999, 1, 1, 1, true}},
	{"int", "INCREMENT -3 MINVALUE -100 START -5 CYCLE", definition{-1, 1, 100, 5, 3, 1, true}},
}

// In SQL, {t} is the table, {s} its sequence, and {n} a number of values.
var (
	bodies = []string{
		"sql AS $$ SELECT nextval('{s}') $$",
		"plpgsql AS $$ BEGIN RETURN nextval('{s}'); END $$",
		"plpgsql AS $$ DECLARE v bigint; BEGIN EXECUTE 'SELECT nextval(''{s}'')' INTO v; RETURN v; END $$",
		"sql AS $$ INSERT INTO {t} DEFAULT VALUES RETURNING id $$",
	}
	draws = []string{
		"SELECT nextval('{s}') FROM generate_series(1, {n})",
		"SELECT nextval('{s}') FROM generate_series(1, $1)",
		insert,
		"INSERT INTO {t} (n) SELECT generate_series(1, $1) RETURNING id",
		"SELECT {t}_next() FROM generate_series(1, {n})",
		"SELECT id FROM {t}_view LIMIT {n}",
		computed,
	}
	setvals = []string{
		"SELECT setval('{s}', %d, %t)",
		"SELECT setval(pg_get_serial_sequence('{t}', 'id'), %d, %t)",
		"DO $$ BEGIN PERFORM setval('{s}', %d, %t); END $$",
		"SELECT set_to('{s}', %d, %t)",
	}
)

const (
	insert   = "INSERT INTO {t} (n) SELECT generate_series(1, {n}) RETURNING id"
	computed = "SELECT next_of('{t}_' || 'id') FROM generate_series(1, {n})"

	// newSchema has what the programs of a batch share.
	newSchema = `DROP SCHEMA IF EXISTS app CASCADE; CREATE SCHEMA app;
CREATE FUNCTION set_to(s regclass, v bigint, called bool) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN setval(s, v, called); END $$;
CREATE FUNCTION next_of(stem text) RETURNS bigint LANGUAGE plpgsql
	AS $$ DECLARE v bigint; BEGIN EXECUTE format('SELECT nextval(%L)', stem || '_seq') INTO v; RETURN v; END $$`
)

// session is a connection, made at its first use. It outlives a program.
type session struct {
	id, node int
	url      string
	conn     *pgx.Conn
	tx       *transaction // its open block
}

// query returns the first column. A statement with an argument is prepared once, and kept.
func (s *session) query(sql string, args ...any) (values []int64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if s.conn == nil {
		if s.conn, err = pgx.Connect(ctx, s.url); err != nil {
			return nil, err
		}
	}
	if len(args) == 0 {
		args = []any{pgx.QueryExecModeSimpleProtocol}
	}
	rows, _ := s.conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[int64])
}

func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close(context.Background()) // the node may be gone
	}
	s.conn, s.tx = nil, nil
}

func sqlstate(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// program makes random steps on one sequence. Its first violation ends it.
type program struct {
	*model
	seed     int
	random   *rand.Rand
	sessions []*session // two for each node: one for single statements, then one for blocks
	pgDump   string
	away     int // a node, or 0

	table           string
	widest          int64 // the bound of the column's type
	identity, keyed bool
	script          []string
	err             error
}

func (p *program) pick[T any](from ...T) T { return from[p.random.IntN(len(from))] }
func (p *program) oneIn(n int) bool        { return p.random.IntN(n) == 0 }
func (p *program) check(err error)         { p.err = cmp.Or(p.err, err) }

func (p *program) note(format string, args ...any) {
	if p.err == nil {
		p.script = append(p.script, fmt.Sprintf(format, args...))
	}
}

// send adds a statement to the script, and returns the function that runs it. That may run beside the program.
func (p *program) send(s *session, sql string, n int64) func() ([]int64, error) {
	sql = strings.NewReplacer("{t}", p.table, "{s}", p.table+"_id_seq", "{n}", strconv.FormatInt(n, 10)).Replace(sql)
	var args []any
	if strings.Contains(sql, "$1") {
		args = []any{n}
	}
	if failed := p.err; failed != nil {
		return func() ([]int64, error) { return nil, failed }
	}
	p.note("/* node %d%c */ %s;", s.node, 'b'-rune(s.id%2), strings.ReplaceAll(sql, "$1", fmt.Sprintf("/* $1 */ %d", n)))
	return func() ([]int64, error) { return s.query(sql, args...) }
}

func (p *program) run(s *session, sql string, n int64) ([]int64, error) {
	began := time.Now()
	values, err := p.send(s, sql, n)()
	if took := time.Since(began); took > time.Second {
		p.note("  -- took %.0f s", took.Seconds())
	}
	switch {
	case err != nil:
		p.note("  -- %v", err)
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Detail != "" {
			p.note("  -- %s", e.Detail)
		}
	case len(values) > firstValues:
		p.note("  -- %v … %d", values[:firstValues], values[len(values)-1])
	case len(values) > 0:
		p.note("  -- %v", values)
	}
	return values, err
}

func (p *program) must(s *session, sql string) {
	if _, err := p.run(s, sql, 0); err != nil {
		p.check(fmt.Errorf("%w: %w", errRefusal, err))
	}
}

// somewhere returns the sessions of a random node that is not away.
func (p *program) somewhere() (single, block *session) {
	node := 1 + p.random.IntN(3)
	if node == p.away {
		node = node%3 + 1
	}
	return p.sessions[2*node-2], p.sessions[2*node-1]
}

func (p *program) create(oneWriter bool) {
	k := p.pick(kinds...)
	p.model, p.table = newModel(k.definition, oneWriter), "t"+strconv.Itoa(p.seed)
	if p.seed%batchSize == 0 { // the gateway takes all such names for one
		p.table = "größe" + strconv.Itoa(p.seed)
	}
	p.widest = map[string]int64{"smallint": math.MaxInt16, "int": math.MaxInt32, "bigint": math.MaxInt64}[k.column]
	p.identity, p.keyed = p.oneIn(3), !k.cycle && !p.oneIn(3)
	rest := ", n int)"
	if p.keyed {
		rest = " PRIMARY KEY" + rest
	}
	sql := "CREATE SEQUENCE {s} AS " + k.column + " " + k.options + "; CREATE TABLE {t} (id " + k.column + " DEFAULT nextval('{s}')" + rest +
		"; ALTER SEQUENCE {s} OWNED BY {t}.id"
	if p.identity {
		sql = "CREATE TABLE {t} (id " + k.column + " GENERATED BY DEFAULT AS IDENTITY (" + cmp.Or(k.options, "START 1") + ")" + rest
	} else if k.options == "" {
		sql = "CREATE TABLE {t} (id " + strings.TrimSuffix(k.column, "int") + "serial" + rest
	}
	s, _ := p.somewhere()
	p.must(s, sql+";\n  CREATE FUNCTION {t}_next() RETURNS bigint LANGUAGE "+p.pick(bodies...)+
		";\n  CREATE VIEW {t}_view AS SELECT nextval('{s}') AS id FROM generate_series(1, 3000)")
}

func (p *program) step() {
	single, block := p.somewhere()
	switch n := p.random.IntN(100); {
	case n < 35:
		p.drawSome(single, false)
	case n < 65:
		p.stepInBlock(block)
	case n < 88:
		p.change(single, block)
	default:
		p.takeDump(single)
	}
}

func (p *program) beginBlock(s *session) {
	s.tx = p.begin(s.node, s.id)
	p.must(s, "BEGIN")
}

func (p *program) stepInBlock(s *session) {
	undone, ends, commits := p.oneIn(4), p.oneIn(2), p.oneIn(2)
	if s.tx == nil {
		p.beginBlock(s)
	}
	p.drawSome(s, undone)
	if ends {
		p.endBlock(s, commits)
	}
}

// endBlock reports whether the session had a block, and committed it.
func (p *program) endBlock(s *session, commit bool) bool {
	t := s.tx
	if t == nil {
		return false
	}
	s.tx = nil
	if !commit {
		p.must(s, "ROLLBACK")
	} else if _, err := p.run(s, "COMMIT", 0); err != nil {
		p.failed(s, t, err, 0)
		return false
	}
	p.check(p.end(t, commit))
	return commit
}

func (p *program) endBlocks() {
	for _, s := range p.sessions {
		p.endBlock(s, !p.oneIn(3))
	}
}

func (p *program) drawSome(s *session, undone bool) {
	sql, n := p.pick(draws...), p.pick[int64](1, 1, 1, 1, 1, 2, 2, 3, 3, 5, 40, 40, 300, 1100, 3000)
	if overreaches := p.oneIn(10); !overreaches && !p.cycle {
		n = max(1, min(n, p.certain()/2))
	}
	p.drawBy(s, sql, n, undone)
}

// computes reports whether the programs of this batch draw by computed names. Such a statement asks for the heads of all programs' sequences,
// which may move or end them. So in those batches, a quarter of all, no values count exactly, and a handover may cost any transaction a retry.
func (p *program) computes() bool { return p.seed/batchSize%8 >= 6 }

// drawBy draws n values, in the session's block if it has one.
func (p *program) drawBy(s *session, sql string, n int64, undone bool) {
	if sql == computed && !p.computes() {
		sql = insert
	}
	// A limit of mtm: as for a row, a single statement waits for another node's transaction that has used an unstepped sequence. A block does not.
	if s.tx == nil && p.unstepped() && !p.oneWriter && slices.ContainsFunc(p.open, func(other *transaction) bool { return other.node != s.node }) {
		p.beginBlock(s)
		defer p.endBlock(s, true)
	}
	t := s.tx
	if t == nil {
		t = p.begin(s.node, s.id)
	}
	p.touch(t)
	if p.computes() || p.away != 0 {
		p.exact = 0
	}
	var values []int64
	var err error
	if undone {
		_, err = p.run(s, "SAVEPOINT a", 0)
	}
	began := time.Now()
	if err == nil {
		values, err = p.run(s, sql, n)
	}
	if p.oneWriter && p.unstepped() && s.tx == nil && strings.HasPrefix(sql, "INSERT") && time.Since(began) > slowStatement {
		p.skip(n)
	}
	for _, v := range values {
		p.check(p.draw(t, p.sign*v, undone))
	}
	if err == nil && undone {
		_, err = p.run(s, "ROLLBACK TO a", 0)
	}
	switch {
	case err != nil:
		p.failed(s, t, err, n)
	case int64(len(values)) != n:
		p.check(fmt.Errorf("%w: got %d values of %d", errRefusal, len(values), n))
	case s.tx == nil:
		p.check(p.end(t, true))
	}
}

// failed judges the error of a statement that wanted n values, and ends its transaction. After a conflict, an insert must succeed.
func (p *program) failed(s *session, t *transaction, err error, n int64) {
	code := sqlstate(err)
	spent := n > 0 && !t.retried && !p.unstepped() && p.usesUpHead(n) && strings.Contains(err.Error(), "range of a sequence is exhausted")
	conflict := code == "40001" && (t.overlapped || spent || p.computes() && !t.retried) || code == "23505" && t.exposed
	switch {
	case conflict:
	case code == "2200H":
		p.check(p.exhausted(n))
	case code == "23505":
		p.check(fmt.Errorf("%w: %w", errRepeat, err))
	default:
		p.check(fmt.Errorf("%w: %w", errRefusal, err))
	}
	p.skip(n)
	if s.tx != nil {
		p.must(s, "ROLLBACK")
	}
	s.tx = nil
	p.check(p.end(t, false))
	if !conflict || p.err != nil {
		return
	}
	if p.unstepped() { // the conflict lasts as long as the other node's transaction
		p.endBlocks()
	}
	p.note("-- the retry")
	p.beginBlock(s)
	s.tx.overlapped, s.tx.retried = false, true
	p.drawBy(s, insert, 1, false)
	p.endBlock(s, true)
}

// takeDump sends pg_dump's query, or runs pg_dump.
func (p *program) takeDump(s *session) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	t := p.begin(s.node, s.id)
	var last int64
	var called bool
	var err error
	if p.oneIn(20) {
		p.note("-- pg_dump through node %d", s.node)
		out, failed := exec.CommandContext(ctx, p.pgDump, "--data-only", "--table", `app."`+p.table+`"`, s.url).CombinedOutput()
		_, call, _ := strings.Cut(string(out), "pg_catalog.setval(")
		if _, err = fmt.Sscanf(call, "%s %d, %t", new(string), &last, &called); err != nil || failed != nil {
			err = fmt.Errorf("%w: %s", cmp.Or(failed, err), out)
		}
	} else if p.must(s, "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY"); p.err == nil {
		sql := "SELECT last_value, is_called FROM app." + p.table + "_id_seq"
		p.note("/* node %da */ %s; ROLLBACK;", s.node, sql)
		err = s.conn.QueryRow(ctx, sql, pgx.QueryExecModeSimpleProtocol).Scan(&last, &called)
		_, failed := s.query("ROLLBACK")
		err = cmp.Or(err, failed)
	}
	if err != nil {
		p.check(fmt.Errorf("%w: %w", errDump, err))
	}
	p.note("  -- %d, %t", last, called)
	p.check(p.dump(p.sign*last, called))
	p.check(p.end(t, false))
}

// nodeMoved tells the program that a node has left (away) or returned (0). It drops the sessions that did not survive.
func (p *program) nodeMoved(away int) {
	p.away = away
	p.fault()
	for _, s := range p.sessions {
		if s.conn == nil {
			continue
		}
		if s.node != away {
			if _, err := s.query("SELECT 1"); err == nil {
				continue
			}
		}
		if s.tx != nil {
			p.note("-- the block of node %db is lost", s.node)
			p.check(p.end(s.tx, false))
		}
		s.close()
	}
}

// part calls first, and makes some steps. A program that has failed only gives up its sessions, and with them its locks.
func (p *program) part(steps int, first func(*program)) {
	if p.err == nil {
		first(p)
	}
	for i := 0; i < steps && p.err == nil; i++ {
		p.step()
	}
	if p.err != nil {
		for _, s := range p.sessions {
			s.close()
		}
	}
}

// finish shows that each node still takes an insert.
func (p *program) finish() {
	p.endBlocks()
	for i := 0; i < sessions; i += 2 {
		p.drawBy(p.sessions[i], insert, 1, false)
	}
}
