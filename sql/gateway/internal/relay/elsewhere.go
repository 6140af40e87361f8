package relay

import (
	"bufio"
	"regexp"
	"strings"
	"sync/atomic"

	"mtm"
	"mtm/internal/base/pgname"
	"mtm/sql/gateway/internal/wire"
)

// Roles, and privileges on databases, tablespaces and settings, belong to the whole server, but are replicated only when they are changed in a
// replicated database. A session of another database is relayed unchanged, except for a warning before the CommandComplete of such a change.

// sharedText matches changes of server-wide objects that the command tag does not reveal: grants, changes of owner, and role commands inside DO.
var sharedText = regexp.MustCompile(`(?is)\b(?:(?:grant|revoke)\b[^;]*\bon\s+(?:database|tablespace|parameter)\b|alter\s+database\b[^;]*\bowner\s+to\b|` +
	`do\b.*\b(?:(?:create|alter|drop)\s+(?:role|user|group)\b|(?:grant|revoke)\s+\S+\s+(?:to|from)\b))`)

// sharedWatch watches a session of an unreplicated database. It warns of changes to roles and privileges, which stay on this node, and keeps the
// session from removing a replicated database.
type sharedWatch struct {
	database string // the name of the main replicated database
	// others is given a client's statement text, and returns the replicated databases besides the main one, which the statement must not remove. It
	// returns an error instead if the text would create, drop or rename one, which a session of an unreplicated database may not do.
	others func(text string) ([]string, *mtm.Error)
	// named is set if the client's last statement text seems to change a server-wide object, such as a role or a grant on a database. When the
	// statement completes, the client is warned that the change is not replicated.
	named atomic.Bool
	// zeroed is set after the gateway has overwritten the rest of a partly forwarded query with zeros, so that PostgreSQL rejects it as malformed.
	// The query was too long to parse, and might drop or alter a database. The client is sent a warning with that reason just before PostgreSQL's
	// error.
	zeroed   atomic.Bool
	restorer *restorer
}

// fromClient notes whether the client's Query or Parse that begins with head may change a server-wide object, such as a role, so that the client can
// be warned that the change is not replicated. It always returns nil.
func (w *sharedWatch) fromClient(head []byte) (before []byte) {
	if head[0] != 'Q' && head[0] != 'P' {
		return nil
	}
	text := pgname.Fold(strings.ReplaceAll(string(head[5:]), "\x00", " "))
	maybe := strings.Contains(text, "grant") || strings.Contains(text, "revoke") || strings.Contains(text, "alter") || strings.Contains(text, "do")
	w.named.Store(maybe && sharedText.MatchString(text))
	return nil
}

// fromBackend inspects the message of PostgreSQL that begins with head, and returns a warning to send before it, or nil.
func (w *sharedWatch) fromBackend(head []byte) (before []byte) {
	if head[0] == 'E' && w.zeroed.Swap(false) {
		return explainZeroed()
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

// copier is a hook in the loop that relays protocol messages from src to dst. It may handle the next message, which has the given type and size, and
// possibly further ones. taken reports whether it has consumed the message, which is otherwise copied unchanged.
type copier func(dst *bufio.Writer, src *wire.Reader, typ byte, size int) (taken bool, _ error)

// copyMessages copies messages from src to dst until either side ends. look sees up to wire.ReadBuffer bytes of each message, and returns bytes
// to insert before it. Then special may handle the message, instead of the plain copy.
func copyMessages(dst *bufio.Writer, src *wire.Reader, look func(head []byte) (before []byte), special copier) error {
	defer func() { _ = dst.Flush() }()
	need := func(n int) error { // flushes dst before any read that may block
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
