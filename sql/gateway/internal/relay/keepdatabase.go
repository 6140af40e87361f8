package relay

import (
	"bufio"
	"bytes"
	"context"
	"regexp"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// PostgreSQL does not let a session drop, rename or close its own database. But a session of an unreplicated database could do that to a
// replicated one, on this node alone. Therefore the gateway checks the statements of such sessions before it relays them.

// Protected names the replicated databases, which a session of an unreplicated database must not drop, rename or close. Home is the main
// database.
type Protected struct {
	Home string
	// InCluster reports whether the node belongs to a cluster. Until then a session may change roles.
	InCluster func() bool
	// Others lists the replicated databases besides the main one, or returns an error that refuses the client's statement text. It is called for
	// statements that may be about a database.
	Others func(text string) (names []string, refusal *mtm.Error)

	// Concerns reports whether any database but the main one is replicated, or would be.
	Concerns func() bool
	// Run lets the cluster execute a command on a database, or a statement of a dump that is being restored. taken is false if the statement should
	// just run on this node.
	Run func(context.Context, api.DatabaseCommand) (taken bool, _ *mtm.Error)
}

// errKeepDatabase is the error for a statement that would drop, rename or close the replicated database name.
func errKeepDatabase(name string) *mtm.Error {
	return &mtm.Error{
		Code: "55006", Msg: "database \"" + name + "\" is replicated, and cannot be dropped, renamed or closed to connections",
		Hint: "Run the statement by itself in another replicated database. To remove the cluster's main database, run mtmctl uninstall first.",
	}
}

// raising returns a DO statement that fails with e. PostgreSQL runs it in place of the client's statement, which keeps the protocol state
// correct.
func raising(e *mtm.Error) string {
	return "DO " + mtm.QuoteLiteral("BEGIN RAISE USING ERRCODE = "+mtm.QuoteLiteral(e.Code)+", MESSAGE = "+mtm.QuoteLiteral(e.Msg)+
		", HINT = "+mtm.QuoteLiteral(e.Hint)+"; END")
}

// passText copies a client's Query or Parse of size bytes to dst, which leads to PostgreSQL. A statement that may remove a replicated database would
// do so on this node alone, so PostgreSQL is sent a statement that raises an error instead.
func (w *sharedWatch) passText(dst *bufio.Writer, src *wire.Reader, head []byte, size int) error {
	// Earlier messages are flushed first, because the rest of this one may take long to arrive.
	if src.Buffered() < size {
		if err := dst.Flush(); err != nil {
			return err
		}
	}
	if size > statement.MaxText {
		w.checker.other(head)
		return w.passLongText(dst, src, size)
	}
	msg, err := src.AppendTo(nil, size)
	if err != nil {
		return err
	}
	var name []byte
	body := msg[5:]
	if msg[0] == 'P' {
		name, body, _ = wire.Cut(body)
	}
	text, rest, ok := wire.Cut(body)
	if ok && msg[0] == 'Q' {
		if taken, err := w.restorer.offer(dst, text); taken || err != nil {
			return err
		}
	}
	sql := string(text)
	if e := w.refusal(text); ok && e != nil {
		sql = raising(e)
	}
	switch {
	case !ok || msg[0] == 'Q' && len(rest) > 0: // PostgreSQL refuses it
		w.checker.other(msg)
	case msg[0] == 'Q':
		msg = w.checker.query(sql)
	default:
		parse, at := wire.Begin(nil, 'P')
		parse = wire.CString(wire.CString(parse, string(name)), w.checker.parse(string(name), sql))
		msg = wire.End(append(parse, rest...), at)
	}
	_, err = dst.Write(msg)
	return err
}

// databaseWord is a cheap filter: every statement that could create, drop, rename or close a replicated database contains this word.
var databaseWord = regexp.MustCompile(`(?i)database`)

func (w *sharedWatch) refusal(text []byte) *mtm.Error {
	names := []string{w.database}
	if databaseWord.Match(text) {
		others, e := w.others(string(text))
		if e != nil {
			return e
		}
		names = append(names, others...)
	}
	for _, name := range names {
		if removesDatabase(text, name) {
			return errKeepDatabase(name)
		}
	}
	return nil
}

// removesDatabase reports whether text may drop, rename or close the database name. It is cautious after a backslash: where a string with a
// backslash ends depends on the session's settings, so a second statement could hide there.
func removesDatabase(text []byte, name string) bool {
	if at := bytes.IndexByte(text, '\\'); at >= 0 && bytes.IndexByte(text[at:], ';') >= 0 &&
		statement.MayChangeDatabase(text[at:]) && bytes.Contains(bytes.ToLower(text[at:]), bytes.ToLower([]byte(login.ClipName(name)))) {
		return true
	}
	return statement.RemovesDatabase(string(text), login.ClipName(name))
}

// passLongText copies a message that is too long for the lexer. As soon as the text may drop or alter any database, zeros replace the rest, since it
// might remove a replicated database on this node alone. PostgreSQL then refuses the message as malformed, and fromBackend adds a warning with the
// reason.
func (w *sharedWatch) passLongText(dst *bufio.Writer, src *wire.Reader, size int) error {
	head, err := src.Take(5)
	if err == nil {
		_, err = dst.Write(head)
	}
	var window []byte
	zeroed := false
	for size -= 5; size > 0 && err == nil; {
		// A long query is forwarded in pieces. If it turns out to drop or alter a database, the rest is overwritten with zeros, so that PostgreSQL
		// rejects the message. The last piece is never a short one, so that there is always enough left to overwrite.
		n := min(size, wire.ReadBuffer/2)
		if size-n < statement.DatabaseCommandSpan {
			n = size
		}
		var piece []byte
		if piece, err = src.Take(n); err != nil {
			break
		}
		size -= n
		window = append(window[:copy(window, window[max(len(window)-statement.DatabaseCommandSpan, 0):])], piece...)
		if zeroed = zeroed || statement.MayChangeDatabase(window); zeroed {
			w.zeroed.Store(true)
			piece = make([]byte, n)
		}
		_, err = dst.Write(piece)
	}
	return err
}

// explainZeroed returns the warning that explains PostgreSQL's error for a query that the gateway made invalid on purpose, by overwriting it with
// zeros. The query was too long to parse, and might have dropped a replicated database on this node alone.
func explainZeroed() []byte {
	return wire.AppendError(nil, 'N', "WARNING", &mtm.Error{
		Code: "01000", Msg: "the gateway refused a query of over 4 MiB that may drop or alter a database", Hint: "Send that statement by itself.",
	})
}
