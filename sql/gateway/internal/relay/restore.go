package relay

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"regexp"

	"mtm"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// A dump creates and drops each database from the one before it, which may be template1. So the cluster is offered the statements of a
// restore that concern it. The goroutine that reads the client asks PostgreSQL about the session, and waits; the one that reads
// PostgreSQL takes the answer, runs the statement, and answers the client.

// restorer does that for one session.
type restorer struct {
	protected Protected
	login     *login.Login
	client    *Client
	likely    bool // the client has named a setting that every dump sets

	asked chan statement.DumpCommand // holds the statement while PostgreSQL is asked
	taken chan bool                  // closed when PostgreSQL is no longer read
}

func newRestorer(l *login.Login, client *Client, protected Protected) *restorer {
	return &restorer{protected: protected, login: l, client: client, asked: make(chan statement.DumpCommand, 1), taken: make(chan bool, 1)}
}

// dumpVerb spares most other statements the lexer.
var dumpVerb = regexp.MustCompile(`(?m)^(?:CREATE|ALTER|DROP|GRANT|REVOKE|COMMENT|COPY|UPDATE pg_catalog)\b`)

// offer reports whether the client has the answer to a Query with that text. If not, it is to be passed on to dst.
func (r *restorer) offer(dst *bufio.Writer, text []byte) (taken bool, _ error) {
	r.likely = r.likely || bytes.Contains(text, []byte("standard_conforming_strings"))
	if !r.likely || r.protected.Restore == nil || !dumpVerb.Match(text) {
		return false, nil
	}
	c := statement.ParseDumpCommand(string(text))
	if c.Step == 0 || (c.Step == statement.StepDefine || c.Step == statement.StepCopy) && r.login.Database() != "template1" {
		return false, nil
	}
	if err := dst.Flush(); err != nil || !r.client.borrow() {
		return false, err
	}
	r.asked <- c
	question := wire.AppendParse(wire.AppendParse(nil, "", string(text)), "", database.Question) // the first checks the syntax
	if _, err := r.login.Backend.Write(wire.AppendSync(wire.AppendExecute(wire.AppendBind(question, "", "", string(text)), ""))); err != nil {
		return false, err
	}
	taken, open := <-r.taken
	if !open {
		return false, io.EOF
	}
	return taken, nil
}

// intercept precedes each message of PostgreSQL. It reports whether it has taken that, as the beginning of the answer to offer's question.
func (r *restorer) intercept(ctx context.Context, dst *bufio.Writer, src *wire.Reader) (bool, error) {
	if len(r.asked) == 0 {
		return false, nil
	}
	parsed := <-r.asked
	answer, err := readAnswer(dst, src)
	if err != nil {
		return true, err
	}
	var taken bool
	var result *mtm.Error
	c, readOnly := database.Read(answer)
	if c.Restores != 0 && !readOnly {
		c.Relayed = true
		taken, result = r.protected.Restore(ctx, c)
	}
	_, _ = dst.Write(replyTo(parsed, taken, result)) // Flush has the error
	switch {
	case c.Stops(login.ClipName(r.protected.Home), result):
		_, _ = dst.Write(wire.AppendError(nil, 'E', "FATAL", database.ErrStopped))
		return true, database.ErrStopped
	case taken:
		_, _ = dst.Write(wire.AppendReady(nil, 'I'))
	default:
		r.client.giveBack()
	}
	err = dst.Flush()
	r.taken <- taken
	return true, err
}

// readAnswer reads up to a ReadyForQuery, and gives the value of the row; empty after an error. It passes on what PostgreSQL says unasked.
func readAnswer(dst *bufio.Writer, src *wire.Reader) (value string, _ error) {
	for {
		typ, size, err := src.Header()
		if err != nil {
			return "", err
		}
		msg, err := src.AppendTo(nil, size)
		switch {
		case err != nil || typ == 'Z':
			return value, err
		case typ == 'D':
			value = wire.FirstColumn(msg)
		case typ == 'A', typ == 'S', typ == 'E' && wire.Field(msg[5:], 'V') == "FATAL":
			_, _ = dst.Write(msg) // the next Flush has the error
		}
	}
}

// replyTo gives the messages for a result of Protected.Restore.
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

// borrow makes an idle session owe a ReadyForQuery, so that no drain ends it. false: it is not idle.
func (w *Client) borrow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || w.owed > 0 || w.unsynced || w.status != 'I' {
		return false
	}
	w.owed++
	return true
}

// giveBack undoes borrow.
func (w *Client) giveBack() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owed--
}
