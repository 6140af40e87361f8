package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/mtm"
)

// pairTables are those of testdata/pairs.sql. Before each pair they have the rows 1 to pairRows.
var pairTables = []string{"whole", "large", "parted", "nullable", "guarded", keylessTable}

const (
	pairRows     = 3
	keylessTable = "keyless"
)

// rowSteps are statements on row {id} of table {t}. {lock} is a SELECT of it with a locking clause, and {kcol} the same as a reversed
// literal, which no search of SQL text understands.
var rowSteps = []string{
	"{lock}",
	"SELECT count(*) FROM ({lock}) s",
	"WITH s AS ({lock}) INSERT INTO ballast SELECT NULL FROM s WHERE id < 0",
	"DECLARE c CURSOR FOR {lock}; FETCH ALL c; CLOSE c",
	"SELECT run({kcol})",
	"SELECT @! {kcol}",
	"DO $$ BEGIN PERFORM run({kcol}); EXCEPTION WHEN no_data_found THEN END $$",
	"SELECT FROM {t}_first",
	"UPDATE {t} SET v = -1 WHERE id = {id}", // a trigger locks the row, and keeps it as it is
	"MERGE INTO {t} USING (SELECT) s ON id = {id} WHEN MATCHED THEN UPDATE SET v = -1",
	"UPDATE {t} SET v = v + 1 WHERE id = {id}",
	"UPDATE {t} SET pad = (SELECT string_agg(md5(g::text), '') FROM generate_series(1, 300) g) WHERE id = {id}",
	"UPDATE {t} SET id = id + 10 WHERE id = {id}",
	"DELETE FROM {t} WHERE id = {id}",
}

// deferredStep locks at the commit. It is for a transaction that commits while the other is open.
const deferredStep = "INSERT INTO later VALUES ({kcol})"

// keySteps need a unique key.
var keySteps = []string{
	"INSERT INTO {t} VALUES ({id}, 0) ON CONFLICT (id) DO UPDATE SET v = 1 WHERE false",
	"INSERT INTO {t} VALUES ({id}, 0) ON CONFLICT (id) DO UPDATE SET id = excluded.id WHERE false",
	"INSERT INTO {t} VALUES ({id}, 0) ON CONFLICT (id) DO UPDATE SET id = excluded.id, v = 1",
	"INSERT INTO child ({t}) VALUES ({id})",
}

// advisorySteps take the advisory lock {id} inside a function. Those that run unreadable code cannot be repeated.
var advisorySteps = []string{
	"SELECT take({id})",
	"SELECT take_shared({id})",
	"SELECT try_first({id})",
	"SELECT take_in_handler({id})",
	"INSERT INTO locking VALUES ({id})",
	"DO $$ BEGIN PERFORM take({id}); END $$",
	"SELECT take({id}) FROM ({lock}) s",
	"SELECT take({id}), run({kcol})",
	"SELECT take_shared({id}), run('TCELES')",
}

var strengths = []string{"KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"}

// pairEnding is how a transaction commits.
type pairEnding uint8

const (
	endCommit pairEnding = iota
	endHeldOpen
	endStreamed
	endTwoPhase
)

// statements end session i's transaction.
func (e pairEnding) statements(i int) []string {
	switch e {
	case endHeldOpen:
		return []string{"NOTIFY pair", "COMMIT"}
	case endStreamed:
		return []string{fmt.Sprintf("INSERT INTO ballast SELECT 2 * g + %d, repeat('x', 1000) FROM generate_series(1, 300) g", i), "COMMIT"}
	case endTwoPhase:
		return []string{fmt.Sprintf("PREPARE TRANSACTION 'pair %d'", i), fmt.Sprintf("COMMIT PREPARED 'pair %d'", i)}
	}
	return []string{"COMMIT"}
}

type pairStep struct {
	sql    string
	undone bool // by a rollback to a savepoint
}

// pairSide is one session's transaction.
type pairSide struct {
	node     int
	steps    []pairStep
	ending   pairEnding
	together bool // of the first: the second does not wait for its commit
}

func (s pairSide) statements(withUndone bool) (all []string) {
	for _, step := range s.steps {
		if withUndone || !step.undone {
			all = append(all, step.sql)
		}
	}
	return all
}

type pair [2]pairSide

// locksWholeTable reports whether the cluster may lock more than one server does: it cannot name a row that has no key.
func (p pair) locksWholeTable() bool {
	return strings.Contains(p.String(), keylessTable) || strings.Contains(p.String(), reversed(keylessTable))
}

func (p pair) String() (text string) {
	for i, side := range p {
		text += fmt.Sprintf("--- node %d:\n%s;\n", side.node, strings.Join(slices.Concat(side.statements(true), side.ending.statements(i)), ";\n"))
	}
	return text
}

func reversed(text string) string {
	b := []byte(text)
	slices.Reverse(b)
	return string(b)
}

// drawPair makes two transactions on one table, mostly on one row.
func drawPair(random *rand.Rand) (p pair) {
	table, first := pairTables[random.IntN(len(pairTables))], random.IntN(nodes)
	advisory := random.IntN(4) == 0
	for i := range p {
		p[i] = pairSide{node: 1 + (first+i)%nodes, together: random.IntN(2) == 0}
		if random.IntN(3) == 0 {
			p[i].ending = pairEnding(1 + random.IntN(int(endTwoPhase)))
		}
		templates := rowSteps
		if table != keylessTable {
			templates = slices.Concat(templates, keySteps)
		}
		if advisory {
			templates = slices.Concat(templates, slices.Repeat(advisorySteps, 8))
		}
		if i == 0 && !p[i].together {
			templates = slices.Concat(templates, []string{deferredStep})
		}
		for range 1 + random.IntN(3)*random.IntN(2) {
			p[i].steps = append(p[i].steps, drawStep(random, table, templates))
		}
	}
	return p
}

func drawStep(random *rand.Rand, table string, templates []string) pairStep {
	id := strconv.Itoa(1 + random.IntN(pairRows)*random.IntN(2))
	lock := "SELECT * FROM " + table + " WHERE id = " + id + " FOR " + strengths[random.IntN(len(strengths))]
	sql := strings.NewReplacer("{lock}", lock, "{kcol}", mtm.QuoteLiteral(reversed(lock)), "{t}", table, "{id}", id).Replace(templates[random.IntN(len(templates))])
	switch random.IntN(8) {
	case 0:
		return pairStep{sql: "SAVEPOINT s; " + sql + "; RELEASE s"}
	case 1:
		return pairStep{sql: "SAVEPOINT s; " + sql + "; ROLLBACK TO s", undone: true}
	}
	return pairStep{sql: sql}
}
