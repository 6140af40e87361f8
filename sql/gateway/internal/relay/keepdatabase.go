package relay

import (
	"bufio"
	"bytes"
	"context"
	"regexp"

	"mtm"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// PostgreSQL does not let a session drop, rename or close its own database. From another database it would do that to the replicated one,
// on this node alone. So the texts of such sessions are read before they pass.

// Protected is the databases that a session must leave alone.
type Protected struct {
	Home   string
	Others func(text string) (names []string, refusal *mtm.Error) // for a text that may be about a database; may be nil

	Restore func(context.Context, database.Command) (taken bool, _ *mtm.Error) // as database.Feature.Run; may be nil
}

// errKeepDatabase refuses that.
func errKeepDatabase(name string) *mtm.Error {
	return &mtm.Error{
		Code: "55006", Msg: "database \"" + name + "\" is replicated, and cannot be dropped, renamed or closed to connections",
		Hint: "Run the statement by itself in another replicated database. To remove the cluster's home, run mtmctl uninstall first.",
	}
}

// raising is a statement that fails with e. PostgreSQL runs it in place of the client's, and so keeps the state of the protocol.
func raising(e *mtm.Error) string {
	return "DO " + mtm.QuoteLiteral("BEGIN RAISE USING ERRCODE = "+mtm.QuoteLiteral(e.Code)+", MESSAGE = "+mtm.QuoteLiteral(e.Msg)+
		", HINT = "+mtm.QuoteLiteral(e.Hint)+"; END")
}

// passText copies a Query or Parse of size bytes, unless it may remove the replicated database.
func (w *sharedWatch) passText(dst *bufio.Writer, src *wire.Reader, size int) error {
	if src.Buffered() < size { // the rest may be long in coming
		if err := dst.Flush(); err != nil {
			return err
		}
	}
	if size > statement.MaxText {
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
	if e := w.refusal(text); ok && e != nil {
		refusal, at := wire.Begin(nil, msg[0])
		if msg[0] == 'P' {
			refusal = wire.CString(refusal, string(name))
		}
		msg = wire.End(append(wire.CString(refusal, raising(e)), rest...), at)
	}
	_, err = dst.Write(msg)
	return err
}

// databaseWord is in every text that refusal refuses.
var databaseWord = regexp.MustCompile(`(?i)database`)

func (w *sharedWatch) refusal(text []byte) *mtm.Error {
	names := []string{w.database}
	if w.others != nil && databaseWord.Match(text) {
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

// removesDatabase decides on a whole text. Where a string with a backslash ends depends on the session's settings, and a second statement
// could hide there.
func removesDatabase(text []byte, name string) bool {
	if at := bytes.IndexByte(text, '\\'); at >= 0 && bytes.IndexByte(text[at:], ';') >= 0 &&
		statement.MayChangeDatabase(text[at:]) && bytes.Contains(bytes.ToLower(text[at:]), bytes.ToLower([]byte(login.ClipName(name)))) {
		return true
	}
	return statement.RemovesDatabase(string(text), login.ClipName(name))
}

// passLongText copies a message that is too long for the lexer. Once it may drop or alter any database, zeros replace the rest: PostgreSQL
// then refuses the message as malformed, and fromBackend says why.
func (w *sharedWatch) passLongText(dst *bufio.Writer, src *wire.Reader, size int) error {
	head, err := src.Take(5)
	if err == nil {
		_, err = dst.Write(head)
	}
	var window []byte
	spoiled := false
	for size -= 5; size > 0 && err == nil; {
		// The last piece is never a short one, so that there is something left to replace.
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
		if spoiled = spoiled || statement.MayChangeDatabase(window); spoiled {
			w.spoiled.Store(true)
			piece = make([]byte, n)
		}
		_, err = dst.Write(piece)
	}
	return err
}

// explainSpoiled precedes the error for a message that passLongText has spoiled.
func explainSpoiled() []byte {
	return wire.AppendError(nil, 'N', "WARNING", &mtm.Error{
		Code: "01000", Msg: "the gateway refused a query of over 4 MiB that may drop or alter a database", Hint: "Send that statement by itself.",
	})
}
