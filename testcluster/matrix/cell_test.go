package matrix

import (
	"slices"
	"strings"

	"mtm/internal/mtm"
)

// place is where a sample's statement stands.
type place string

const (
	topLevel     place = "top level"
	inDo         place = "DO"
	executedInDo place = "EXECUTE in DO"
	inFunction   place = "function"
	executed     place = "EXECUTE in a function"
	readOnly     place = "function in a read-only block"
	afterCommit  place = "after COMMIT"
)

var places = []place{topLevel, inDo, executedInDo, inFunction, executed, readOnly, afterCommit}

// role is the user that runs a sample. The ordinary one owns the database, and may create roles and databases.
type role string

const (
	ordinary  role = "ordinary"
	superuser role = "chief"
)

// scope says which databases a cluster replicates.
type scope string

const (
	mainAlone    scope = "main database"
	allDatabases scope = "all databases" // the samples then run in another database than the main one
)

// sample is a statement of one kind. In all its SQL, {me} stands for the role, and {port} for the port of the session's PostgreSQL.
type sample struct {
	sql   string
	tag   string // the command tag, unless sql begins with it
	needs []object
	// before and after are statements that the same session sends by themselves. A block that is still open at the end is committed.
	before, after []string
	undo          string // removes what the statement may have left outside schema s
	invisible     bool   // the statement changes no definition and no row
	since         int    // the first major version that has the statement, unless all have it

	refused    condition // the cells in which the cluster may refuse the statement
	otherCodes []string  // the SQLSTATEs that such a refusal may have, besides 0A000
	local      condition // the cells in which it may change the session's node alone
}

// object is something that a sample needs. It is created anew for each cell.
type object struct {
	sql  string
	by   creator
	undo string // removes it, unless it is in schema s
}

type creator uint8

const (
	byRole  creator = iota // the cell's role, which then owns the object
	byAdmin                // a superuser
	alone                  // a superuser, outside any transaction block
)

// cell is one run of a sample.
type cell struct {
	sample
	place place
	role  role
	scope scope
}

// condition selects cells. nil selects none.
type condition func(cell) bool

func (is condition) holds(c cell) bool { return is != nil && is(c) }

func in(list ...place) condition { return func(c cell) bool { return slices.Contains(list, c.place) } }

func always(cell) bool             { return true }
func nested(c cell) bool           { return c.place != topLevel }
func withMainAlone(c cell) bool    { return c.scope == mainAlone }
func withAllDatabases(c cell) bool { return c.scope == allDatabases }

// unforeseen selects the places in which mtm does not compare roles and databases before and after the statement.
var unforeseen = in(executed, readOnly, afterCommit)

// uncompared also has the code whose words do not show that it changes a role or a database.
var uncompared = in(inDo, inFunction, executed, readOnly, afterCommit)

// wrap returns the definition of the routine that the cell's place needs, if any, and the requests that run the statement there.
func (c cell) wrap() (routine string, requests []string) {
	static := c.sql
	if query, is := strings.CutPrefix(c.sql, "SELECT "); is && c.tag != "SELECT INTO" {
		static = "PERFORM " + query
	}
	const run = "CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; END'"
	quoted := mtm.QuoteLiteral(c.sql)
	switch c.place {
	case inDo:
		return "", []string{"DO $do$ BEGIN " + static + "; END $do$"}
	case executedInDo:
		return "", []string{"DO $do$ DECLARE command text := " + quoted + "; BEGIN EXECUTE command; END $do$"}
	case inFunction:
		return "CREATE FUNCTION run() RETURNS void LANGUAGE plpgsql AS $run$ BEGIN " + static + "; END $run$", []string{"SELECT run()"}
	case executed:
		return run, []string{"SELECT run(" + quoted + ")"}
	case readOnly:
		return run, []string{"BEGIN READ ONLY", "SELECT run(" + quoted + ")"}
	case afterCommit:
		return "CREATE PROCEDURE run() LANGUAGE plpgsql AS $run$ BEGIN COMMIT; " + static + "; END $run$", []string{"CALL run()"}
	case topLevel:
	}
	return "", []string{c.sql}
}

// setup returns the superuser's requests that create schema s and what the cell needs.
func (c cell) setup() (requests []string) {
	block := []string{"SET LOCAL check_function_bodies = off", "CREATE SCHEMA s AUTHORIZATION {me}"}
	routine, _ := c.wrap()
	for _, o := range append(slices.Clone(c.needs), object{sql: routine}) {
		switch o.by {
		case byRole:
			block = append(block, "SET LOCAL ROLE {me}", o.sql, "SET LOCAL ROLE NONE")
		case byAdmin:
			block = append(block, o.sql)
		case alone:
			requests = append(requests, o.sql)
		}
	}
	return append(requests, strings.Join(block, "; "))
}

// teardown returns the superuser's requests that remove all that the cell may have created.
func (c cell) teardown() []string {
	requests := []string{"DROP SCHEMA IF EXISTS s CASCADE", c.undo}
	for _, o := range slices.Backward(c.needs) {
		requests = append(requests, o.undo)
	}
	return slices.DeleteFunc(requests, func(sql string) bool { return sql == "" })
}
