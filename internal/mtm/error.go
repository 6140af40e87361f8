package mtm

import (
	"errors"
	"fmt"
	"strings"
)

// Error is a failure as PostgreSQL's clients know it. Err, if set, is its cause.
type Error struct {
	Code   string // SQLSTATE, five characters
	Msg    string
	Detail string
	Hint   string
	Err    error
	Winner *Winner // the long work that the transaction lost against; nil: none

	NodeFault bool // the cause lies with a node or a link, not with the transaction, so its origin may propose it again
	Unable    bool // a member could not apply the transaction, for another reason than a conflict; the majority decides whose fault that is

	// Public is what any role may read of the error, in warnings and events. Empty: only its SQLSTATE.
	Public string
	// Rows is the DETAIL of another node's PostgreSQL, if it may quote rows. It is apart from Detail, so that no text of the error has it.
	Rows *QuotedRows
}

// QuotedRows is text that only a role may see that may read all of a table.
type QuotedRows struct {
	Schema, Table string // not quoted; empty: the table is unknown, and no client may see Text
	Text          string
}

// WithRows returns e with the text of its Rows at the end of its Detail.
func (e *Error) WithRows() *Error {
	if e.Rows == nil {
		return e
	}
	full := *e
	full.Detail, full.Rows = strings.TrimPrefix(e.Detail+": "+e.Rows.Text, ": "), nil
	return &full
}

// Error implements error: "message (SQLSTATE 40001): cause".
func (e *Error) Error() string {
	text := fmt.Sprintf("%s (SQLSTATE %s)", e.Msg, e.Code)
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	if e.Err != nil {
		text += ": " + e.Err.Error()
	}
	return text
}

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }

// The SQLSTATEs that mtm gives of its own accord (PostgreSQL manual, appendix A).
const (
	CodeSuccess         = "00000" // successful_completion: of a notice
	CodeWarning         = "01000" // warning
	CodeSerialization   = "40001" // serialization_failure: certainly not committed, repeat it
	CodeConnectionLost  = "08006" // connection_failure: between mtmd and its PostgreSQL
	CodeOutcomeUnknown  = "08007" // transaction_resolution_unknown
	CodeCannotConnect   = "57P03" // cannot_connect_now: the node does not serve
	CodeNotSupported    = "0A000" // feature_not_supported
	CodeReservedName    = "22023" // invalid_parameter_value: a gid with our prefix
	CodeInvalidAuth     = "28000" // invalid_authorization_specification
	CodeProtocol        = "08P01" // protocol_violation
	CodeQueryCanceled   = "57014" // query_canceled
	CodeReadOnly        = "25006" // read_only_sql_transaction
	CodeAdminShutdown   = "57P01" // admin_shutdown
	CodeTooManyPrepared = "53200" // out of prepared transactions, told as out_of_memory by PostgreSQL
)

// Conflict is a commit that lost against another: it is nowhere and never will be, so it may be repeated.
func Conflict(detail string) *Error {
	return &Error{
		Code: CodeSerialization, Msg: "could not commit on all nodes of the cluster", Detail: detail,
		Hint: "The transaction might succeed if retried.",
	}
}

// Interrupted is a Conflict with NodeFault.
func Interrupted(detail string) *Error {
	e := Conflict(detail)
	e.NodeFault = true
	return e
}

// Unknown is a commit whose fate could not be learned in time.
func Unknown(gid GID, cause string) *Error {
	return &Error{
		Code: CodeOutcomeUnknown, Msg: fmt.Sprintf("outcome of transaction %s is not known yet", gid), Detail: cause,
		Hint: fmt.Sprintf("The cluster will finish it. Ask later with: SELECT mtm.outcome('%s')", gid),
	}
}

// NotOnline is the answer of a node that may not serve.
func NotOnline(status Status, detail string) *Error {
	msg := fmt.Sprintf("multimaster node is not online: current status %q", status)
	if status == StatusOnline {
		msg = "multimaster node cannot commit at the moment"
	}
	return &Error{
		Code: CodeCannotConnect, Msg: msg,
		Detail: detail, Hint: "See \"mtmctl status\"; connect to another node meanwhile.",
	}
}

// SafeToRetry reports whether the transaction that ended with err certainly did not commit.
func SafeToRetry(err error) bool {
	var e *Error
	return errors.As(err, &e) && (e.Code == CodeSerialization || e.Code == "40P01")
}

// Winner is long work that a transaction lost against. To repeat the transaction before the winner has ended would only lose again.
// It is either a session's open transaction, or, if GID is set, a prepared one.
type Winner struct {
	LockOwner
	Began    int64 // of that transaction, in microseconds since 1970 by its PostgreSQL's clock; 0: whichever the session runs now
	Advisory bool  // the session won by an advisory lock, which may outlast its transactions
	GID      GID
}

// LostTo is the error of a transaction that node refuses for winner. why completes a sentence about the winner: "holds a table lock".
func LostTo(node NodeID, winner Winner, why string) *Error {
	where := ""
	if node != winner.Node {
		where = fmt.Sprintf(" on node %d", node)
	}
	e := Conflict(fmt.Sprintf("It conflicts%s with the transaction of %v, which %s.", where, winner.LockOwner, why))
	e.Winner = &winner
	return e
}

// HeadStart is subtracted from the age of a transaction that holds a table lock, so that it wins against every one that does not, and
// the older wins among those that do. It is 20 years in microseconds: no real age is mistaken for such a one.
const HeadStart uint64 = 20 * 365 * 24 * 3600 * 1e6

// StartOf is age without its HeadStart, if it has one. Both arguments are in microseconds since 1970.
func StartOf(age, now uint64) uint64 {
	if age > HeadStart && age+HeadStart/2 < now {
		return age + HeadStart
	}
	return age
}
