package relay

import (
	"bufio"
	_ "embed"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Roles, and the owners, settings and privileges of replicated databases, belong to the whole server, but are replicated only when they are changed
// in a replicated database. So in a session of another database the gateway follows each statement with a check, in the same transaction. The check
// fails if the transaction has made such a change, by whatever code. The client sees nothing of a check that passes (answers.go).

const (
	// checkMarker is the notice with which a check begins.
	checkMarker = "mtm: checking for changes of the whole server"
	// checkName is the check's statement and portal in the extended protocol.
	checkName = "mtm_shared_check"
)

var errShared = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "roles and replicated databases cannot be changed from a database that is not replicated",
	Hint: "The change would stay on this node. Connect to a replicated database, and repeat it there: mtmctl databases lists them. " +
		"For createuser and dropuser, set PGDATABASE, or replicate database postgres with mtmctl databases add.",
}

//go:embed shared.sql
var checkSource string

var checkSQL = strings.NewReplacer(":marker", checkMarker, ":code", mtm.QuoteLiteral(errShared.Code), ":message", mtm.QuoteLiteral(errShared.Msg),
	":hint", mtm.QuoteLiteral(errShared.Hint)).Replace(strings.TrimSpace(checkSource))

// timing says when a statement is checked.
type timing uint8

const (
	afterExecute timing = iota
	afterCopy           // when the client has sent the rows
	never               // it runs no code and changes no role, or must be alone in its transaction
)

func timingOf(st *statement.Statement) timing {
	switch st.Kind {
	case statement.Begin, statement.Commit, statement.Rollback, statement.Savepoint, statement.PrepareTx, statement.FinishPrepared, statement.Session:
		return never
	case statement.CopyFrom:
		return afterCopy
	default:
		if st.Has(statement.BlockOnly) || st.MindsBlock() && st.Kind != statement.Local || st.Has(statement.Maintains) {
			return never
		}
		return afterExecute
	}
}

// checker adds the checks to what a client sends. Only the goroutine that reads the client uses it.
type checker struct {
	answers *answers
	enabled func() bool

	statements, portals map[string]timing // those that are not checked afterExecute
	copying             bool              // the last Execute is checked afterCopy
	unsynced            bool              // the client has sent extended-protocol messages since its last Sync
}

func newChecker(a *answers, enabled func() bool) *checker {
	return &checker{answers: a, enabled: enabled, statements: map[string]timing{}, portals: map[string]timing{}}
}

// query returns the messages that take the place of the client's Query.
func (c *checker) query(text string) []byte {
	all, _ := statement.Split(text)
	switch {
	case !c.enabled():
		all = nil
	case refusedAhead(all, text):
		text, all = raising(errShared), nil
	case len(all) == 1 && timingOf(all[0]) != never && all[0].NeedsOwnQuery(text) && !c.unsynced:
		c.answers.expect(awaited{parsed, hidden}, awaited{bound, hidden}, awaited{described, hidden}, awaited{executed, held})
		msg := wire.AppendExecute(wire.AppendDescribe(wire.AppendBind(wire.AppendParse(nil, "", text), "", ""), 'P', ""), "")
		msg = c.appendCheck(msg)
		c.answers.expect(awaited{synced, shown})
		return wire.AppendSync(msg)
	}
	c.unsynced = false
	c.answers.expect(awaited{queried, shown})
	return wire.AppendQuery(nil, withChecks(all, text))
}

// refusedAhead reports whether a check would come too late for one of the statements.
func refusedAhead(all []*statement.Statement, text string) bool {
	for _, st := range all {
		if st.SetsPassword(text) || st.CommitsRoles(text) {
			return true
		}
	}
	return false
}

// withChecks puts a check wherever the work of the statements before could become final: before the end of a transaction, before a savepoint,
// and at the end.
func withChecks(all []*statement.Statement, text string) string {
	var out strings.Builder
	copied, unchecked := 0, false
	for i, st := range all {
		unchecked = unchecked || timingOf(st) != never
		if unchecked && (i == len(all)-1 || all[i+1].EndsBlock() || all[i+1].Kind == statement.Savepoint || all[i+1].Kind == statement.Rollback) {
			out.WriteString(text[copied:st.End] + ";" + checkSQL)
			copied, unchecked = st.End, false
		}
	}
	return out.String() + text[copied:]
}

// parse notes the client's Parse of a statement, and returns the text to send.
func (c *checker) parse(name, text string) string {
	all, _ := statement.Split(text)
	if c.enabled() && refusedAhead(all, text) {
		text, all = raising(errShared), nil
	}
	when := afterExecute
	if len(all) == 1 {
		when = timingOf(all[0])
	}
	if len(all) == 1 && all[0].Kind == statement.Local && all[0].MindsBlock() { // such as CREATE DATABASE, after which a pipeline may go on with another
		when = never
	}
	note(c.statements, name, when)
	c.unsynced = true
	c.answers.expect(awaited{parsed, shown})
	return text
}

func note(timings map[string]timing, name string, when timing) {
	if when == afterExecute {
		delete(timings, name)
	} else {
		timings[name] = when
	}
}

// other notes a message of the client that begins with head, and is not read whole. It reports whether a check must follow it.
func (c *checker) other(head []byte) (check bool) {
	first, rest, _ := wire.Cut(head[5:])
	switch head[0] {
	case 'Q', 'F':
		c.unsynced = false
		c.answers.expect(awaited{queried, shown})
	case 'P':
		note(c.statements, string(first), afterExecute)
		c.pipelined(awaited{parsed, shown})
	case 'B':
		name, _, _ := wire.Cut(rest)
		note(c.portals, string(first), c.statements[string(name)])
		c.pipelined(awaited{bound, shown})
	case 'D':
		c.pipelined(awaited{described, shown})
	case 'C':
		if name, is := strings.CutPrefix(string(first), "S"); is {
			delete(c.statements, name)
		} else {
			delete(c.portals, strings.TrimPrefix(name, "P"))
		}
		c.pipelined(awaited{closed, shown})
	case 'E':
		when := c.portals[string(first)]
		c.copying = when == afterCopy
		check = when == afterExecute && c.enabled()
		c.pipelined(awaited{executed, heldIf(check)})
	case 'S':
		c.unsynced = false
		c.answers.expect(awaited{synced, shown})
	case 'c', 'f':
		check = c.copying && head[0] == 'c' && c.enabled()
		c.copying = false
		c.answers.expect(awaited{copyEnded, shown})
	}
	return check
}

func (c *checker) pipelined(a awaited) {
	c.unsynced = true
	c.answers.expect(a)
}

// appendCheck appends the check in the extended protocol. The first Close removes what a check that failed has left.
func (c *checker) appendCheck(msg []byte) []byte {
	c.answers.expect(awaited{closed, hidden}, awaited{parsed, hidden}, awaited{bound, hidden}, awaited{executed, hidden}, awaited{closed, hidden}, awaited{closed, hidden})
	msg = wire.AppendBind(wire.AppendParse(wire.AppendClose(msg, 'S', checkName), checkName, checkSQL), checkName, checkName)
	return wire.AppendClose(wire.AppendClose(wire.AppendExecute(msg, checkName), 'P', checkName), 'S', checkName)
}

// pass copies a message that is neither a Query nor a Parse, and then a check if it needs one.
func (c *checker) pass(dst *bufio.Writer, src *wire.Reader, head []byte, size int) error {
	check := c.other(head)
	if err := copyMessage(dst, src, size); err != nil || !check {
		return err
	}
	_, err := dst.Write(c.appendCheck(nil))
	return err
}
