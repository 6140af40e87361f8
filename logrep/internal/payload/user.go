package payload

import (
	"encoding/json"
	"fmt"
	"strings"

	"mtm"
	"mtm/logrep/pgoutput"
)

// The prefixes of messages about them. Capture makes them from the rows of mtm.prepared, which clients cannot write, and in their
// sub-transactions: what was rolled back to a savepoint is no order. What a client says under these prefixes is nothing.
const (
	PrefixUserPrepare = "mtm.prepare"
	PrefixUserFinish  = "mtm.finish"
)

// UserPrepareMessage is the content of "mtm.prepare": a row of mtm.prepared that was inserted.
type UserPrepareMessage struct {
	V        int    `json:"v"` // 1
	GID      string `json:"gid"`
	Name     string `json:"name"`
	Owner    string `json:"owner"`
	Prepared string `json:"prepared"`
}

// UserFinishMessage is the content of "mtm.finish": such a row that was updated.
type UserFinishMessage struct {
	V       int    `json:"v"` // 1
	GID     string `json:"gid"`
	Commits bool   `json:"commits"`
}

// ParseUser reads the content of a message, into v; version is in it.
func ParseUser(content []byte, v any, version *int) error {
	if err := json.Unmarshal(content, v); err != nil {
		return fmt.Errorf("%w: prepared transaction: %v", ErrPayload, err)
	}
	if *version != 1 {
		return &mtm.Error{Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("message version %d about a prepared transaction is not known", *version),
			Hint: "Upgrade mtmd on this node."}
	}
	return nil
}

// OrderIn finds the order about name in a payload, if one is there.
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
