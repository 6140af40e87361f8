package executor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/public"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

const (
	codeBadText     = "22P02" // invalid_text_representation, of failWith
	codeSeveralRows = "21000" // cardinality_violation
)

// The ways in which an apply fails.
type (
	BrokenError struct{ Err error } // the connection is lost
	rowError    struct {
		rel     *applyRel // nil: a system catalog
		several bool      // the change has found more than one row
	}
	parentError struct {
		rel *applyRel
		fk  *nodestate.ForeignKey
	}
	stmtError struct {
		rel *applyRel             // nil: not about one table
		fk  *nodestate.ForeignKey // it was the check of this one
		err *pgconn.PgError
		set setKind

		replayed bool // it was the text of a DDL statement
	}
)

func (e *BrokenError) Error() string { return "connection to PostgreSQL lost: " + e.Err.Error() }
func (e *BrokenError) Unwrap() error { return e.Err }

func (e *rowError) Error() string {
	switch {
	case e.rel == nil:
		return "row not found in a system catalog"
	case e.several:
		return "several rows of table " + e.rel.name + " match a row that the transaction has changed"
	}
	return "row not found: table " + e.rel.name + " lacks a row that the transaction has changed or locked"
}

func (e *parentError) Error() string {
	return "the row referenced by foreign key " + postgres.QuoteIdent(e.fk.Name) + " of table " + e.rel.name + " was not found"
}

func (e *stmtError) Error() string { return e.cause().Error() }
func (e *stmtError) Unwrap() error { return &public.Worded{Err: e.cause(), Public: e.publicText} }

// cause is PostgreSQL's error, unless the worker has provoked it only to stop a pipeline.
func (e *stmtError) cause() error {
	provoked := func(message string) bool {
		return e.err.Code == codeBadText && strings.Contains(e.err.Message, message)
	}
	switch {
	case e.rel != nil && provoked(wrongCount):
		return &rowError{rel: e.rel}
	case e.rel != nil && e.err.Code == codeSeveralRows && e.err.Where == "": // see check
		return &rowError{rel: e.rel, several: true}
	case e.fk != nil && provoked(noParent):
		return &parentError{rel: e.rel, fk: e.fk}
	case e.rel == nil && provoked(feedFoundMessage):
		return errFeedFound
	}
	return e.err
}

// publicText adds the table, if PostgreSQL has not named it.
func (e *stmtError) publicText() string {
	_, real := errors.AsType[*pgconn.PgError](e)
	switch {
	case !real, e.err.File == "": // mtm has worded it
		return e.Error()
	case ownCauses[e.err.Code] != "":
		return ownCauses[e.err.Code]
	case e.rel != nil && public.Table(e.err) == "":
		return public.Text(e.err) + ", table " + e.rel.name
	}
	return public.Text(e.err)
}

// ownCauses words the SQLSTATEs of mtm's SQL functions. Their messages are not public, because a user's function can raise these codes too.
var ownCauses = map[string]string{
	codeLapsed:   "the definition of a table was reloaded while its rows were applied",
	codePrepared: "a function has changed the session that applies rows, or a procedure of mtm",
}

// missingRow reports whether err says that a change did not find its row.
func missingRow(err error) (*applyRel, bool) {
	if row, is := errors.AsType[*rowError](err); is {
		return row.rel, true
	}
	return nil, false
}

// missingParent reports whether err says that a row's foreign key refers to nothing.
func missingParent(err error) (*applyRel, *nodestate.ForeignKey, bool) {
	var parent *parentError
	if errors.As(err, &parent) {
		return parent.rel, parent.fk, true
	}
	return nil, nil, false
}

// ApplyError words err for the origin's client, and for the origin's warnings. node is this one. Failures that another try may not meet get
// 40001; real ones keep PostgreSQL's code. It tells of err and does not wrap it: a cause is appended to the DETAIL on the way.
func ApplyError(node mtm.NodeID, err error) *mtm.Error {
	e := tellClient(node, err)
	e.Public = public.Text(err)
	if own, is := errors.AsType[*mtm.Error](err); is {
		e.Public = own.Msg // the executor puts only names there
		if loss, lost := own.Loss(); lost {
			e.Public = loss.String()
		}
	}
	return e
}

// tellClient words err with the node and the table.
func tellClient(node mtm.NodeID, err error) *mtm.Error {
	if rel, ok := missingRow(err); ok && rel != nil {
		return mtm.Conflict(fmt.Sprintf("node %d, table %s: the row to change was not found", node, rel.name))
	}
	if rel, fk, ok := missingParent(err); ok {
		return mtm.Conflict(fmt.Sprintf("node %d, table %s: the row referenced by foreign key %s no longer exists", node, rel.name, postgres.QuoteIdent(fk.Name)))
	}
	if errors.Is(err, errFeedFound) {
		return mtm.Conflict(fmt.Sprintf("node %d: %v", node, errFeedFound))
	}
	var st *stmtError
	var own *mtm.Error
	switch {
	case errors.As(err, &st) && !transient(st.err.Code):
		e := &mtm.Error{Code: st.err.Code, Msg: st.err.Message, Detail: where(node, st), Hint: st.err.Hint, Rows: st.quotedRows()}
		if e.Rows == nil {
			e.Detail += joinDetail(st.err.Detail)
		}
		return e
	case errors.As(err, &st):
		return mtm.Conflict(where(node, st) + ": " + st.err.Message + " (SQLSTATE " + st.err.Code + ")")
	case errors.As(err, &own):
		return &mtm.Error{Code: own.Code, Msg: own.Msg, Detail: fmt.Sprintf("node %d", node) + joinDetail(own.Detail), Hint: own.Hint, Err: own.Err, NodeFault: own.NodeFault}
	case errors.Is(err, payload.ErrPayload), errors.Is(err, pgoutput.ErrMalformed):
		return &mtm.Error{Code: "XX001", Msg: err.Error(), Detail: fmt.Sprintf("node %d", node)}
	}
	return mtm.Interrupted(fmt.Sprintf("node %d: %v", node, err))
}

// quotedRows is PostgreSQL's DETAIL with the table whose readers may see it. It is nil if there is none, or if it is known to be about definitions.
func (e *stmtError) quotedRows() *mtm.QuotedRows {
	rows := &mtm.QuotedRows{Text: e.err.Detail}
	switch {
	case rows.Text == "", e.rel == nil && slices.Contains(definitionClasses, e.err.Code[:2]):
		return nil
	case public.Table(e.err) != "":
		rows.Schema, rows.Table = e.err.SchemaName, e.err.TableName
	case e.rel != nil:
		rows.Schema, rows.Table = e.rel.Schema, e.rel.Name
	}
	return rows
}

// definitionClasses are the SQLSTATE classes with which DDL fails for a feature, a dependency, a name, a right, a limit, a state or a file.
var definitionClasses = []string{"0A", "0L", "2B", "3D", "3F", "42", "54", "55", "58"}

func joinDetail(detail string) string {
	if detail == "" {
		return ""
	}
	return ": " + detail
}

func where(node mtm.NodeID, st *stmtError) string {
	text := fmt.Sprintf("node %d", node)
	switch {
	case st.err.TableName != "":
		return text + ", table " + postgres.QuoteIdent(st.err.SchemaName, st.err.TableName)
	case st.rel != nil:
		return text + ", table " + st.rel.name
	}
	return text
}

// transient tells failures of the moment from failures of the data (PostgreSQL manual, appendix A).
func transient(code string) bool {
	switch {
	case code == pgpool.CodeLockTimeout, code == "55006", code == mtm.CodeQueryCanceled:
		return true
	}
	switch code[:2] {
	case "08", "40", "53", "57":
		return true
	}
	return false
}

// NamedEarly is the refusal of a transaction with DDL whose rows name what does not exist at their place in it; nil for any other failure.
func NamedEarly(node mtm.NodeID, p mtm.Payload, err error) *mtm.Error {
	st, is := errors.AsType[*stmtError](err)
	if !is || !p.Has(mtm.PayloadDDL) || st.replayed || st.err.Where != "" || st.err.Code != "42P01" && st.err.Code != "42703" {
		return nil
	}
	return mtm.Conflict(fmt.Sprintf("node %d: %s. Either %s, or the nodes differ (mtmctl verify)", node, st.err.Message, ddltext.DecodedEarlyDetail))
}
