package logrep

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"strings"

	"mtm"
	"mtm/logrep/pgoutput"
)

// A client's transactional logical message travels with its rows, and every node emits it in the transaction that applies them. So
// it reaches each node's slots exactly once, by recovery too.

// prefixClient is the prefix of the frame that carries one. Its content is the client's prefix, a zero byte, and the client's content:
// no prefix of a client's is ever that of a frame.
const prefixClient = "mtm.message"

// maxClientMessage bounds the content of one, in bytes: it is applied in hexadecimal, and PostgreSQL takes no parameter of 1 GB.
const maxClientMessage = 500 << 20

// reservedPrefix reports whether a prefix is mtm's. What a client emits under such a one stays on its node.
func reservedPrefix(prefix string) bool {
	return prefix == prefixNote || strings.HasPrefix(prefix, prefixNote+".")
}

// clientMessage adds a message of the client's. An *mtm.Error refuses the transaction.
func (t *capturedTxn) clientMessage(subxid uint32, m *pgoutput.Logical) error {
	if t.told { // a cursor WITH HOLD emits it at COMMIT
		t.late, t.table = true, cmp.Or(t.table, "a logical message")
	}
	if t.out == nil {
		return nil
	}
	if len(m.Content) > maxClientMessage {
		return &mtm.Error{
			Code: codeLimitExceeded, Msg: "cannot replicate the transaction: a logical message is too large",
			Detail: fmt.Sprintf("The message with prefix %q has %d bytes; the limit is %d.", m.Prefix, len(m.Content), maxClientMessage),
			Hint:   "Split it into several messages.",
		}
	}
	if !t.before {
		if err := t.sendDDL(); err != nil {
			return err
		}
	}
	t.emitted = true
	t.messages.add()
	content := append(append([]byte(m.Prefix), 0), m.Content...)
	return t.out.frame(subxid, 'M', logicalBody(&pgoutput.Logical{Transactional: true, Prefix: prefixClient, Content: content}))
}

const emitClientMessage = "SELECT FROM pg_catalog.pg_logical_emit_message(true, $1::pg_catalog.text, $2::pg_catalog.bytea)"

// emit writes a client's message here.
func (t *applyTxn) emit(frame []byte) error {
	prefix, content, whole := bytes.Cut(frame, []byte{0})
	if !whole || reservedPrefix(string(prefix)) {
		return fmt.Errorf("%w: a client's logical message", ErrPayload)
	}
	return t.send(t.statement(emitClientMessage), [][]byte{prefix, hex.AppendEncode([]byte(`\x`), content)}, sentStmt{})
}
