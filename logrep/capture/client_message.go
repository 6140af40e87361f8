package capture

import (
	"cmp"
	"fmt"

	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// A client's transactional logical message is replicated with the transaction's rows, and every node emits it in the transaction that applies
// them. So the message reaches each node's slots exactly once, also during recovery.

// maxClientMessage bounds the content of a client's logical message, in bytes. The content is applied in hexadecimal, and PostgreSQL accepts no
// parameter of 1 GB.
const maxClientMessage = 500 << 20

// clientMessage adds a logical message that the client has emitted to the payload. An *mtm.Error means that the transaction is refused.
func (t *capturedTxn) clientMessage(subxid uint32, m *pgoutput.Logical) error {
	if t.told {
		// The transaction's changes were already sent to the other nodes, and a cursor WITH HOLD has emitted this message during COMMIT. The message
		// stays on this node, so flag the transaction for an alert to the operator.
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
	return t.out.Frame(subxid, 'M', logicalBody(&pgoutput.Logical{Transactional: true, Prefix: payload.PrefixClient, Content: content}))
}
