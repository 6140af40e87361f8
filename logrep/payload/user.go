package payload

import (
	"fmt"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/pgoutput"
)

// These are the prefixes of the messages that replicate a client's PREPARE TRANSACTION, and its COMMIT or ROLLBACK PREPARED. Capture derives them
// from changes of mtm.prepared, the table of such transactions, which clients cannot write. A message counts as part of the subtransaction that
// changed the row, so a rollback to a savepoint cancels it. A client's own message with one of these prefixes is ignored.
const (
	PrefixUserPrepare = "mtm.prepare"
	PrefixUserFinish  = "mtm.finish"
)

// UserPrepareMessage is the content of "mtm.prepare": a row of mtm.prepared that was inserted.
type UserPrepareMessage struct {
	V        int    `json:"v"` // the version of the message's format, always 1
	GID      string `json:"gid"`
	Name     string `json:"name"`
	Owner    string `json:"owner"`
	Prepared string `json:"prepared"`
}

// UserFinishMessage is the content of the logical message "mtm.finish", which makes the other nodes commit or roll back a transaction that a client
// has prepared with PREPARE TRANSACTION. Capture builds it when that decision is stored in mtm.prepared, the table of such transactions.
type UserFinishMessage struct {
	V       int    `json:"v"` // the version of the message's format, always 1
	GID     string `json:"gid"`
	Commits bool   `json:"commits"`
}

// ParseUser unmarshals a UserPrepareMessage or a UserFinishMessage into v, and checks its version. version must point to the field V of v.
func ParseUser(content []byte, v any, version *int) error {
	if err := anybytes.Unmarshal(content, v); err != nil {
		return fmt.Errorf("%w: prepared transaction: %v", ErrPayload, err)
	}
	if *version != 1 {
		return &mtm.Error{Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("message version %d about a prepared transaction is not known", *version),
			Hint: "Upgrade mtmd on this node."}
	}
	return nil
}

// OrderIn searches p for the message that commits or rolls back the user's prepared transaction called name.
func OrderIn(p mtm.Payload, name string) (m UserFinishMessage, ok bool) {
	if p.Spill != "" || !p.Has(mtm.PayloadDDL) {
		return m, false
	}
	in, err := OpenInline(p.Data)
	if err != nil {
		return m, false
	}
	var parser pgoutput.Parser
	for f, err := in.Next(); err == nil; f, err = in.Next() {
		if f.Kind != 'M' || !strings.Contains(string(f.Body), PrefixUserFinish) {
			continue
		}
		l, err := parser.Parse(f.Kind, f.Body)
		if l, is := l.(*pgoutput.Logical); err == nil && is && l.Prefix == PrefixUserFinish && ParseUser(l.Content, &m, &m.V) == nil && m.GID == name {
			return m, true
		}
	}
	return m, false
}
