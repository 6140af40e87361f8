package relay

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"regexp"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// A dump creates and drops each database while connected to the previous one, which may be the unreplicated template1. So in an unreplicated database
// too, the gateway intercepts statements about databases, and a dump's about roles, to run them on all nodes. The goroutine that reads the client
// asks PostgreSQL whether the session is restoring a dump, and waits. The goroutine that reads PostgreSQL takes the result, runs the statement, and
// answers the client.

// restorer watches a session of an unreplicated database for the restore of a dump, which it recognizes by the session's settings. A dump may create
// replicated databases while connected to template1, so restorer has statements such as CREATE DATABASE run on all nodes.
type restorer struct {
	protected Protected
	login     *login.Login
	client    *Client
	// likely is set once the client has mentioned standard_conforming_strings, which every dump sets. Only then are its statements parsed for those
	// of a dump that must run on all nodes, such as CREATE DATABASE.
	likely bool

	// asked holds a client's statement, such as a CREATE DATABASE that may have to run on all nodes, while the gateway queries whether the session is
	// restoring a dump. A full channel tells the goroutine that reads PostgreSQL that the next answer is to that query, and not for the client.
	asked chan offered
	// taken tells the goroutine that reads the client whether the cluster has handled a statement of a dump, which is otherwise relayed to
	// PostgreSQL. It is closed when the goroutine that reads PostgreSQL ends.
	taken chan bool
}

// offered is a client's statement, in the client's encoding.
type offered struct {
	statement.DumpCommand
	text string
}

func newRestorer(l *login.Login, client *Client, protected Protected) *restorer {
	return &restorer{protected: protected, login: l, client: client, asked: make(chan offered, 1), taken: make(chan bool, 1)}
}

// dumpVerb is a cheap filter for the statements of a dump, so that most other statements need not be lexed.
var dumpVerb = regexp.MustCompile(`(?m)^(?:CREATE|ALTER|DROP|GRANT|REVOKE|COMMENT|COPY|UPDATE pg_catalog)\b`)

// offer has the cluster run the Query text on all nodes, or skip or refuse it, if it is a dump's statement such as CREATE DATABASE. If taken is true,
// the client has received its answer. Otherwise the caller must pass the Query on to dst.
func (r *restorer) offer(dst *bufio.Writer, text []byte) (taken bool, _ error) {
	r.likely = r.likely || bytes.Contains(text, []byte("standard_conforming_strings"))
	ofDump := r.likely && dumpVerb.Match(text)
	if !ofDump && !databaseWord.Match(text) {
		return false, nil
	}
	c := statement.ParseDumpCommand(string(text))
	inTemplate := c.Step == statement.StepDefine || c.Step == statement.StepCopy
	if ofDump = ofDump && c.Step != 0 && (!inTemplate || r.login.Database() == "template1"); !ofDump && !r.concerns(c.DatabaseCommand) {
		return false, nil
	}
	if err := dst.Flush(); err != nil || !r.client.markBusy() {
		return false, err
	}
	r.asked <- offered{c, string(text)}
	// The first Parse only checks the syntax of the client's text. The second is the query that finds out whether the session is restoring a dump.
	question := wire.AppendParse(wire.AppendParse(nil, "", string(text)), "", database.Question)
	if _, err := r.login.Backend.Write(wire.AppendSync(wire.AppendExecute(wire.AppendBind(question, "", "", string(text)), ""))); err != nil {
		return false, err
	}
	taken, open := <-r.taken
	if !open {
		return false, io.EOF
	}
	return taken, nil
}

// concerns reports whether c may create, rename or drop a replicated database beside the main one.
func (r *restorer) concerns(c statement.DatabaseCommand) bool {
	return c.Verb != 0 && c.Name != login.ClipName(r.protected.Home) && r.protected.Concerns()
}

// intercept is called before each message of PostgreSQL. If the gateway has held back a client's statement, such as CREATE DATABASE, to query whether
// the session is restoring a dump, intercept consumes the result and returns true. In a restore it then has the statement run on all nodes, if it
// concerns them, and answers the client.
func (r *restorer) intercept(ctx context.Context, dst *bufio.Writer, src *wire.Reader) (bool, error) {
	if len(r.asked) == 0 {
		return false, nil
	}
	parsed := <-r.asked
	answer, _, err := readAnswer(dst, src)
	if err != nil {
		return true, err
	}
	var taken bool
	var result *mtm.Error
	c, readOnly := database.Read(answer)
	if (c.Restores != 0 || r.concerns(c.DatabaseCommand)) && !readOnly {
		if c.Relayed = true; c.Text == parsed.text { // else the client's encoding differs from that of the cluster's statements
			c.InSession = func(sql string) error { return r.execute(dst, src, sql) }
		}
		taken, result = r.protected.Run(ctx, c)
	}
	_, _ = dst.Write(replyTo(parsed.DumpCommand, taken, result)) // Flush below reports any error
	switch {
	case database.Stops(c, login.ClipName(r.protected.Home), result):
		_, _ = dst.Write(wire.AppendError(nil, 'E', "FATAL", database.ErrStopped))
		return true, database.ErrStopped
	case taken:
		_, _ = dst.Write(wire.AppendReady(nil, 'I'))
	default:
		r.client.unmarkBusy()
	}
	err = dst.Flush()
	r.taken <- taken
	return true, err
}

// execute runs one statement of the cluster's while the client waits.
func (r *restorer) execute(dst *bufio.Writer, src *wire.Reader, sql string) error {
	if _, err := r.login.Backend.Write(wire.AppendSync(wire.AppendExecute(wire.AppendBind(wire.AppendParse(nil, "", sql), "", ""), ""))); err != nil {
		return err
	}
	_, failure, err := readAnswer(dst, src)
	if err == nil && failure != nil {
		return failure
	}
	return err
}

// readAnswer reads up to a ReadyForQuery, and returns the first column of the row, or "" and PostgreSQL's error. It copies notifications,
// ParameterStatus messages and FATAL errors to dst.
func readAnswer(dst *bufio.Writer, src *wire.Reader) (value string, failure *mtm.Error, _ error) {
	for {
		typ, size, err := src.Header()
		if err != nil {
			return "", nil, err
		}
		msg, err := src.AppendTo(nil, size)
		switch {
		case err != nil || typ == 'Z':
			return value, failure, err
		case typ == 'D':
			value = wire.FirstColumn(msg)
		case typ == 'A', typ == 'S', typ == 'E' && wire.Field(msg[5:], 'V') == "FATAL":
			_, _ = dst.Write(msg) // the next Flush reports any error
		case typ == 'E':
			failure = wire.ParseError(msg[5:])
		}
	}
}

// replyTo returns the protocol messages that tell the client the result of the dump's statement c: an error, a warning or a notice, and a
// CommandComplete if the cluster has executed the statement (taken).
func replyTo(c statement.DumpCommand, taken bool, result *mtm.Error) (out []byte) {
	switch {
	case result == nil:
	case result.Code == mtm.CodeSuccess:
		out = wire.AppendError(nil, 'N', "NOTICE", result)
	case database.IsRemark(result):
		out = wire.AppendError(nil, 'N', "WARNING", result)
	case c.Step == statement.StepCopy: // without a CopyInResponse, psql would run the rows as SQL. PostgreSQL ignores stray CopyData
		return wire.AppendError([]byte{'G', 0, 0, 0, 7, 0, 0, 0}, 'E', "ERROR", result)
	default:
		return wire.AppendError(nil, 'E', "ERROR", result)
	}
	if taken {
		out = wire.AppendComplete(out, c.Tag)
	}
	return out
}

// markBusy makes an idle session count as running a statement while the gateway handles one in PostgreSQL's place. Otherwise taking the node out of
// service, which ends idle sessions, could end this one. It returns false if the session is not idle.
func (w *Client) markBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || w.owed > 0 || w.unsynced || w.status != 'I' {
		return false
	}
	w.owed++
	return true
}

// unmarkBusy undoes markBusy, which counted the session as busy while the gateway checked whether a statement must run on all nodes. It is called if
// the statement goes to PostgreSQL after all, which counts it again. Otherwise the session would never look idle, and could not be ended for
// maintenance.
func (w *Client) unmarkBusy() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owed--
}
