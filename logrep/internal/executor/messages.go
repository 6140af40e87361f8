package executor

import (
	"bytes"
	"encoding/hex"
	"fmt"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// logical applies a logical message of the payload, according to its prefix. A message with an unknown prefix is ignored.
func (t *applyTxn) logical(m *pgoutput.Logical) error {
	switch {
	case m.Prefix == payload.PrefixUserPrepare && t.skip == 0:
		return t.announce(m.Content)
	case m.Prefix == payload.PrefixUserFinish && t.skip == 0:
		return t.order(m.Content, t.fk != nil)
	case m.Prefix == payload.PrefixLocal && t.skip == 0:
		return t.makeLocal(string(m.Content))
	// Repeat a client's pg_logical_emit_message, unless DDL called it (t.skip > 0), whose replay calls it again.
	case m.Prefix == payload.PrefixClient && t.skip == 0:
		return t.emit(m.Content)
	case m.Prefix == mtm.FootprintPrefix:
		return t.footprint(m.Content)
	case m.Prefix == payload.PrefixSetting:
		_, err := t.rows("SELECT mtm.apply_setting($1)", string(m.Content))
		return err
	case m.Prefix == payload.PrefixDatabase:
		return t.changeDatabase(string(m.Content))
	case m.Prefix == payload.PrefixSetval:
		return t.followSetval(m.Content)
	case m.Prefix == payload.PrefixHead:
		return t.followHead(m.Content)
	case m.Prefix == payload.PrefixDeal:
		return t.followDeal(m.Content)
	case m.Prefix == mtm.DrawnPrefix:
		return t.followDrawn(m.Content)
	case m.Prefix == payload.PrefixBlock:
		return t.followBlock(m.Content)
	}
	return t.ddlFrame(m)
}

// changeDatabase runs the transactional part of a replicated CREATE, RENAME or DROP of a database, which order describes. The part that cannot run in
// a transaction was done before (Databases.Arrange).
func (t *applyTxn) changeDatabase(order string) error {
	if t.cfg.Databases == nil {
		return logrep.ErrNoDatabase
	}
	if _, err := t.rows("SELECT mtm.apply_database($1)", order); err != nil {
		return err
	}
	return t.cfg.Databases.Undisturbed(order)
}

// makeLocal adds a table to mtm.local_tables on this node, so that its rows are no longer replicated.
func (t *applyTxn) makeLocal(name string) error {
	_, err := t.rows("INSERT INTO mtm.local_tables VALUES ($1::pg_catalog.regclass) ON CONFLICT DO NOTHING", name)
	return err
}

const emitClientMessage = "SELECT FROM pg_catalog.pg_logical_emit_message(true, $1::pg_catalog.text, $2::pg_catalog.bytea)"

// emit repeats a client's pg_logical_emit_message on this node. frame is the prefix, a zero byte, and the content.
func (t *applyTxn) emit(frame []byte) error {
	prefix, content, whole := bytes.Cut(frame, []byte{0})
	if !whole || payload.ReservedPrefix(string(prefix)) {
		return fmt.Errorf("%w: a client's logical message", payload.ErrPayload)
	}
	return t.send(t.statement(emitClientMessage), [][]byte{prefix, hex.AppendEncode([]byte(`\x`), content)}, sentStmt{})
}
