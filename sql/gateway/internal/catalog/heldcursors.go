package catalog

import (
	"context"
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/statement"
)

// PostgreSQL runs the query of a cursor WITH HOLD during COMMIT, too late for its writes to be replicated. The gateway therefore makes the
// transaction read-only first, but a function that traps errors would hide that it could not write. So such a COMMIT is refused unless each query is
// known not to run, even indirectly, both an exception handler and a write.
//
// PostgreSQL supplies the text of each cursor's query, whoever declared it. The code that a query may run is looked up in the committed catalog. If
// the transaction has itself changed code, that catalog is out of date, so the queries are assumed to run any function.

// heldCursors is the decoded result of HeldCursorsSQL: the open transaction's cursors WITH HOLD, and the definitions that it has changed.
type heldCursors struct {
	// Texts has, in hexadecimal, the query string that declared each cursor, which may contain other statements too. An entry is nil if the string
	// is too long to analyze.
	Texts []*string
	// Touched has the types that the transaction has changed, and the objects on which its new tables, defaults and triggers depend. The cached
	// catalog lacks these links, so the commit is refused if their code could let a cursor WITH HOLD lose a write.
	Touched []address
	// ChangesCode is true if the transaction has changed objects such as functions or views, and not just tables, defaults or triggers. Its cursors
	// WITH HOLD are then assumed to run any function.
	ChangesCode bool
	// AddsHandlers is true if the transaction has defined a procedural function, whose exception handler could hide a failed write of a cursor WITH
	// HOLD during COMMIT. The commit is then refused.
	AddsHandlers bool
	// AddsFunctions is true if the transaction has defined a function in any language.
	AddsFunctions bool
	// Temporary is the OID of the session's temporary schema, or 0 if it has none.
	Temporary uint32
}

// address names an object as pg_depend does.
type address struct{ Class, ID uint32 }

// kindOfClass maps the OIDs of pg_type, pg_proc, pg_class and pg_operator to kinds of graph nodes. These OIDs are the same in all versions.
var kindOfClass = map[uint32]graph.Kind{1247: graph.Type, 1255: graph.Call, 1259: graph.Use, 2617: graph.Field}

// NewHeldCursors selects the cursors WITH HOLD that the open transaction has declared. The view pg_cursors would cost a lock each time.
const NewHeldCursors = "pg_catalog.pg_cursor() WHERE is_holdable AND creation_time OPERATOR(pg_catalog.>=) pg_catalog.transaction_timestamp()"

// tableParts lists the system catalogs for tables, their defaults, triggers and the like, and large objects. After DDL that changed only these, the
// gateway can still work out whether a cursor WITH HOLD may run a function that writes during COMMIT, too late for replication.
const tableParts = "'{pg_catalog.pg_class,pg_catalog.pg_type,pg_catalog.pg_attrdef,pg_catalog.pg_constraint,pg_catalog.pg_trigger," +
	"pg_catalog.pg_statistic_ext,pg_catalog.pg_namespace,pg_catalog.pg_largeobject}'::pg_catalog.regclass[]::pg_catalog.oid[]"

// ownRow is an SQL condition for the catalog rows that the current transaction has written. The cheap tests come first.
const ownRow = "pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND pg_catalog.age(xmin) OPERATOR(pg_catalog.<=) 0 AND mtm.is_own(xmin)"

// HeldCursorsSQL returns, as JSON, the transaction's cursors WITH HOLD and whether its DDL may have changed the code that they run at COMMIT. Dropped
// objects are detected by their locks. Any dropped constraint counts as such a change, because its lock does not show whether it belonged to a table
// or a domain.
var HeldCursorsSQL = `WITH uses AS (SELECT classid, refclassid, refobjid FROM pg_catalog.pg_depend WHERE ` + ownRow + `),
		functions AS (SELECT prolang FROM pg_catalog.pg_proc WHERE ` + ownRow + `),
		types AS (SELECT tableoid AS class, oid, typrelid FROM pg_catalog.pg_type WHERE ` + ownRow + `),
		touched AS (SELECT refclassid, refobjid FROM uses UNION SELECT class, oid FROM types
			UNION SELECT 'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid, typrelid FROM types)
	SELECT pg_catalog.json_build_object(
		'Texts', ARRAY(SELECT DISTINCT CASE WHEN pg_catalog.octet_length(statement) OPERATOR(pg_catalog.<=) ` + strconv.Itoa(statement.MaxText) + `
			THEN pg_catalog.encode(pg_catalog.convert_to(statement, pg_catalog.getdatabaseencoding()), 'hex') END FROM ` + NewHeldCursors + `),
		'Touched', ARRAY(SELECT pg_catalog.json_build_object('Class', refclassid::pg_catalog.int8, 'ID', refobjid::pg_catalog.int8) FROM touched),
		'ChangesCode', EXISTS (SELECT FROM functions)
			OR EXISTS (SELECT FROM uses WHERE classid OPERATOR(pg_catalog.<>) ALL (` + tableParts + `))
			OR EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE contypid OPERATOR(pg_catalog.<>) 0 AND ` + ownRow + `)
			OR EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()
				AND locktype OPERATOR(pg_catalog.=) 'object' AND mode OPERATOR(pg_catalog.=) 'AccessExclusiveLock'
				AND (classid OPERATOR(pg_catalog.<>) ALL (` + tableParts + `) OR classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_constraint'::pg_catalog.regclass::pg_catalog.oid)),
		'AddsHandlers', EXISTS (SELECT FROM functions JOIN pg_catalog.pg_language l ON l.oid OPERATOR(pg_catalog.=) prolang WHERE lanispl),
		'AddsFunctions', EXISTS (SELECT FROM functions),
		'Temporary', pg_catalog.pg_my_temp_schema()::pg_catalog.int8)`

// ErrHeldTrap refuses a COMMIT that would run the query of a cursor WITH HOLD, if that query may try to write and then trap the read-only error.
var ErrHeldTrap = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may run a function that writes and traps errors",
	Detail: "The query runs at COMMIT, when it cannot write, and the function would hide that error.",
	Hint: "Declare the cursor without HOLD, or store the rows in a temporary table first. Declare functions that only read STABLE. " +
		"Change functions and views, and drop constraints, in another transaction.",
}

// ErrMovesCursors says that the query of a cursor WITH HOLD may use other cursors. It could then close the one that makes COMMIT wait for the
// cluster (plan.RunCursors). No client gets this error.
var ErrMovesCursors = &mtm.Error{Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may use other cursors"}

// CheckHeldCursors returns an error if the query of a cursor WITH HOLD could silently lose writes. That query runs during COMMIT, after the gateway
// has made the transaction read-only, so a function that traps errors would hide its failed write. Otherwise it may return
// ErrMovesCursors. answer is the result of HeldCursorsSQL.
func (c *Cache) CheckHeldCursors(answer string) *mtm.Error {
	var held heldCursors
	if err := anybytes.Unmarshal([]byte(answer), &held); err != nil {
		return &mtm.Error{Code: "XX000", Msg: "PostgreSQL returned no list of cursors", Err: err}
	}
	known, failure := c.committed(held.Temporary)
	switch {
	case failure != nil:
		return failure
	case held.mayLoseWrites(known):
		return ErrHeldTrap
	case held.mayMoveCursors(known):
		return ErrMovesCursors
	}
	return nil
}

// committed returns a Snapshot of the committed catalog, extended by the objects of the given temporary schema.
func (c *Cache) committed(temporary uint32) (*Snapshot, *mtm.Error) {
	known := c.Current()
	if temporary == 0 && !known.unread {
		return known, nil
	}
	fresh, err := own.LookUp(c.conn, func(ctx context.Context, conn *pgx.Conn) (*Snapshot, error) {
		fresh, err := c.refresh(ctx, conn, func(r *Snapshot) bool { return !r.unread })
		if err != nil {
			return nil, err
		}
		private, err := fresh.readPrivate(ctx, conn, temporary)
		all := *fresh
		all.Index = private.Over(fresh.Index)
		return &all, err
	})
	if err != nil {
		return nil, &mtm.Error{
			Code: mtm.CodeSerialization, Msg: "could not read which functions the query of a cursor WITH HOLD may run", Detail: err.Error(),
			Hint: "The transaction might succeed if retried.", Err: err,
		}
	}
	return fresh, nil
}

func (h heldCursors) mayLoseWrites(known *Snapshot) bool {
	if traps := known.Any(graph.Traps); !traps || h.ChangesCode {
		return traps || h.AddsHandlers
	}
	return h.facts(known).LosesWrites()
}

func (h heldCursors) mayMoveCursors(known *Snapshot) bool {
	if h.ChangesCode {
		return h.AddsFunctions || known.Any(graph.MovesCursors) || h.facts(known).May(0)
	}
	found := h.facts(known)
	return found.Session&graph.MovesCursor != 0 || found.May(0)
}

// facts returns what the queries may do, unless the transaction ChangesCode.
func (h heldCursors) facts(known *Snapshot) (found graph.Facts) {
	for _, at := range h.Touched {
		found = found.And(known.At(graph.Node{Kind: kindOfClass[at.Class], OID: at.ID}))
	}
	for _, text := range h.Texts {
		if text == nil {
			return graph.Facts{Direct: statement.Obscure}
		}
		found = found.And(known.ofCursors(*text))
	}
	return found
}

// ofCursors returns what the cursors WITH HOLD declared in a hex-encoded query string may do at COMMIT, such as writing or trapping errors. If the
// string cannot be split reliably, all its statements count.
func (r *Snapshot) ofCursors(hexadecimal string) (found graph.Facts) {
	raw, err := hex.DecodeString(hexadecimal)
	if err != nil {
		return graph.Facts{Direct: statement.Obscure}
	}
	text, declared := string(raw), false
	stmts, _ := statement.Split(text)
	for _, st := range stmts {
		if st.Has(statement.Holds) {
			found, declared = found.And(r.Of(st.Body)), true
		}
	}
	if !declared || strings.Contains(text, `\`) {
		// Analyze the whole query string. If it has a backslash, the split into statements may be wrong, because the meaning of a backslash depends
		// on settings such as standard_conforming_strings at the time when the client sent the string.
		return r.Of(statement.ReadCode(text))
	}
	return found
}
