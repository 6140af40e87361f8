package capture

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"mtm/internal/contract/note"
	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// What the other nodes believe must come from mtm, and anybody may write logical messages, under any prefix. So capture heeds
//
//   - rows of tables that only their owner can write: mtm.prepared, and mtm.said, through which functions of the schema that
//     clients cannot call (event triggers) speak;
//   - messages of the gateway, which runs in the client's own session: they begin with the proof of a token that the client
//     does not know. Other slots can read the proof, so it holds only in its transaction (Config.Proves);
//   - notes (payload.PrefixNote) of anybody: they say of a transaction what its client may say of it.

// The tables of ours whose rows speak to the other nodes.
const (
	tableSaid     = "mtm.said"
	tablePrepared = "mtm.prepared"
)

// logical takes a logical message.
func (s *captureStream) logical(t *capturedTxn, subxid uint32, m *pgoutput.Logical) error {
	switch m.Prefix {
	case payload.PrefixNote:
		if flags := noteFlags(string(m.Content)); flags != 0 {
			t.flags |= flags
			t.messages.add()
		}
		t.onlyChecks = bytes.HasSuffix(m.Content, []byte(note.OnlyChecks))
		t.messages.note(mtm.LSN(m.LSN))
	case payload.PrefixDDL, payload.PrefixDDLEnd, mtm.OpenPrefix, mtm.FootprintPrefix, mtm.DrawnPrefix, payload.PrefixObjects, payload.PrefixPages:
		token, content, _ := bytes.Cut(m.Content, []byte(" "))
		if !s.fromGateway(m.Prefix, string(token)) {
			t.claims = t.claims || m.Prefix == mtm.OpenPrefix
			return nil
		}
		m.Content = content
		return t.said(subxid, m)
	default:
		if !payload.ReservedPrefix(m.Prefix) {
			return t.clientMessage(subxid, m)
		}
	}
	return nil
}

// fromGateway reports whether a message of the current transaction that begins with this word is the gateway's.
func (s *captureStream) fromGateway(prefix, word string) bool {
	purpose := mtm.ProofOfMessage
	if prefix == payload.PrefixDDL || prefix == payload.PrefixDDLEnd {
		purpose = mtm.ProofOfDDL
	}
	return s.cfg.Proves != nil && s.cfg.Proves(word, fmt.Sprint(purpose, s.at.xid))
}

// ownRow takes a change of a table of ours.
func (s *captureStream) ownRow(ctx context.Context, t *capturedTxn, subxid uint32, kind byte, body []byte, rel *pgoutput.Relation) error {
	if kind == 'D' || t.origin {
		return nil
	}
	m, err := s.parser.Parse(kind, body)
	if err != nil {
		return err
	}
	var tuple pgoutput.Tuple
	insert, inserted := m.(*pgoutput.Insert)
	if inserted {
		tuple = insert.New
	} else {
		tuple = m.(*pgoutput.Update).New
	}
	if len(tuple) != len(rel.Columns) {
		return pgoutput.ErrMalformed
	}
	row := map[string]pgoutput.Value{}
	for i, c := range rel.Columns {
		row[c.Name] = tuple[i]
	}
	if rel.Name == "prepared" {
		return t.preparedRow(subxid, inserted, row)
	}
	if !inserted {
		return nil
	}
	said := &pgoutput.Logical{Transactional: true, Prefix: string(row["prefix"].Data), Content: row["content"].Data}
	if ok, err := s.unseal(ctx, said); !ok {
		t.unreadable = true
		return err
	}
	if said.Prefix == prefixGateway {
		return s.announced(t, subxid, said.Content)
	}
	if err := t.said(subxid, said); err != nil {
		return err
	}
	return s.checkComputed(ctx, t, subxid, said)
}

// prefixGateway is that of a row which mtm.announce wrote: a prefix, a blank, and a message of the gateway, token first.
const prefixGateway = "mtm.gateway"

// announced takes such a row. Anybody can have one written, so it counts for no more than a logical message.
func (s *captureStream) announced(t *capturedTxn, subxid uint32, row []byte) error {
	prefix, content, _ := strings.Cut(string(row), " ")
	token, _, _ := strings.Cut(content, " ")
	if prefix != payload.PrefixDDL && prefix != payload.PrefixDDLEnd || !s.fromGateway(prefix, token) {
		t.forged = true
		return nil
	}
	return s.logical(t, subxid, &pgoutput.Logical{Transactional: true, Prefix: prefix, Content: []byte(content)})
}
