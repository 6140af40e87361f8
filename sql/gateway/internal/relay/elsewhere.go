package relay

import (
	"bufio"
	"regexp"
	"strings"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// Roles, and rights on databases, tablespaces and settings, belong to the whole server, but are replicated only when they are changed in the
// replicated database. A session of another database is relayed as it is, but for a warning before the CommandComplete of such a change.

// sharedText finds changes of shared objects whose command tag does not tell: grants and owners, and what DO may run.
var sharedText = regexp.MustCompile(`(?is)\b(?:(?:grant|revoke)\b[^;]*\bon\s+(?:database|tablespace|parameter)\b|alter\s+database\b[^;]*\bowner\s+to\b|` +
	`do\b.*\b(?:(?:create|alter|drop)\s+(?:role|user|group)\b|(?:grant|revoke)\s+\S+\s+(?:to|from)\b))`)

// sharedWatch relays such a session.
type sharedWatch struct {
	database string                                   // the replicated one
	others   func(text string) ([]string, *mtm.Error) // see Protected
	named    atomic.Bool                              // the last text that the client sent matches sharedText
	spoiled  atomic.Bool                              // see passLongText
	restorer *restorer
}

// fromClient looks at the beginning of a message of the client.
func (w *sharedWatch) fromClient(head []byte) (before []byte) {
	if head[0] != 'Q' && head[0] != 'P' {
		return nil
	}
	text := strings.ToLower(strings.ReplaceAll(string(head[5:]), "\x00", " "))
	maybe := strings.Contains(text, "grant") || strings.Contains(text, "revoke") || strings.Contains(text, "alter") || strings.Contains(text, "do")
	w.named.Store(maybe && sharedText.MatchString(text))
	return nil
}

// fromBackend looks at the beginning of a message of PostgreSQL, and gives what is to precede it.
func (w *sharedWatch) fromBackend(head []byte) (before []byte) {
	if head[0] == 'E' && w.spoiled.Swap(false) {
		return explainSpoiled()
	}
	if head[0] != 'C' {
		return nil
	}
	switch tag, _, _ := wire.Cut(head[5:]); string(tag) {
	case "CREATE ROLE", "ALTER ROLE", "DROP ROLE", "GRANT ROLE", "REVOKE ROLE":
	case "GRANT", "REVOKE", "ALTER DATABASE", "DO":
		if !w.named.Load() {
			return nil
		}
	default:
		return nil
	}
	return wire.AppendError(nil, 'N', "WARNING", &mtm.Error{
		Code: "01000", Msg: "this change of roles or privileges stays on this node",
		Detail: "Only changes made in a replicated database, such as \"" + w.database + "\", reach the other nodes.",
		Hint:   "Connect to that database to change roles and privileges on all nodes.",
	})
}

// copier may take the message of that type and size that comes next, and more.
type copier func(dst *bufio.Writer, src *wire.Reader, typ byte, size int) (taken bool, _ error)

// copyMessages copies messages until either side ends. look sees the first readBuffer bytes of each, and gives what is to precede it.
// Then special is offered it.
func copyMessages(dst *bufio.Writer, src *wire.Reader, look func(head []byte) (before []byte), special copier) error {
	defer func() { _ = dst.Flush() }()
	need := func(n int) error { // nothing stays buffered while more is waited for
		if src.Buffered() >= n {
			return nil
		}
		if err := dst.Flush(); err != nil {
			return err
		}
		return src.Fill(n)
	}
	for {
		if err := need(5); err != nil {
			return err
		}
		typ, size, err := src.Header()
		if err == nil {
			err = need(min(size, wire.ReadBuffer))
		}
		if err != nil {
			return err
		}
		if _, err := dst.Write(look(src.Peek()[:min(size, wire.ReadBuffer)])); err != nil {
			return err
		}
		if taken, err := special(dst, src, typ, size); err != nil {
			return err
		} else if taken {
			continue
		}
		for size > 0 {
			if err := need(1); err != nil {
				return err
			}
			p, err := src.Piece(size)
			if err == nil {
				_, err = dst.Write(p)
			}
			if err != nil {
				return err
			}
			size -= len(p)
		}
	}
}
