package capture

import (
	"bytes"
	"context"
	"slices"

	"mtm"
	"mtm/internal/base/anybytes"
	"mtm/logrep/internal/nodestate"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/readback"
	"mtm/logrep/internal/textform"
	"mtm/logrep/pgoutput"
)

// This file gives the values that a transaction writes to its readback.Check, which refuses those that no other node could store.

// fragileColumn is a column whose values are checked.
type fragileColumn struct {
	place int
	name  string
	parts []readback.Fragile
}

// fragileColumns is what a relation keeps of them, until the next DDL.
type fragileColumns struct {
	state *nodestate.State
	list  []fragileColumn
}

// fragileTypes is what a stream knows of types, until the next DDL.
type fragileTypes struct {
	state *nodestate.State
	known readback.Types
}

func (s *captureStream) fragileAmong(ctx context.Context, columns []pgoutput.Column) (list []fragileColumn, err error) {
	if state := s.cfg.Catalog.Current(); s.types.state != state {
		s.types = fragileTypes{state, readback.Types{}}
	}
	for i, c := range columns {
		parts, err := s.types.known.Fragile(ctx, s.lists, c.Type)
		if err != nil {
			return nil, err
		}
		if len(parts) > 0 {
			list = append(list, fragileColumn{i, c.Name, parts})
		}
	}
	return list, nil
}

// checkRow takes the new values of an insert or update.
func (s *captureStream) checkRow(ctx context.Context, t *capturedTxn, subxid uint32, rel *relation, kind byte, body []byte) error {
	if kind == 'D' || t.out == nil {
		return nil
	}
	if state := s.cfg.Catalog.Current(); rel.fragile.state != state {
		list, err := s.fragileAmong(ctx, rel.columns)
		if err != nil {
			return err
		}
		rel.fragile = fragileColumns{state, list}
	}
	if rel.fragile.list == nil {
		return nil
	}
	m, err := s.parser.Parse(kind, body)
	switch m := m.(type) {
	case *pgoutput.Insert:
		return s.checkValues(ctx, t, subxid, rel.name, rel.fragile.list, m.New)
	case *pgoutput.Update:
		for i := 0; m.OldKind == 'O' && i < min(len(m.Old), len(m.New)); i++ {
			if m.Old[i].Kind == pgoutput.Text && bytes.Equal(m.Old[i].Data, m.New[i].Data) { // no peer reads it
				m.New[i].Kind = pgoutput.Unchanged
			}
		}
		return s.checkValues(ctx, t, subxid, rel.name, rel.fragile.list, m.New)
	}
	return err
}

func (s *captureStream) checkValues(ctx context.Context, t *capturedTxn, subxid uint32, table string, columns []fragileColumn, row pgoutput.Tuple) error {
	for _, c := range columns {
		if c.place >= len(row) || row[c.place].Kind != pgoutput.Text {
			continue
		}
		if t.flags&mtm.PayloadDDL != 0 { // it may have changed a composite type, which only its own session sees
			c.parts = slices.DeleteFunc(slices.Clone(c.parts), func(f readback.Fragile) bool { return f.Path.HasField() })
		}
		if err := t.values.Add(ctx, s.lists, readback.Column{Subxid: subxid, Table: table, Name: c.name}, row[c.place].Data, c.parts); err != nil {
			return err
		}
	}
	return nil
}

// checkComputed takes the values that DDL has computed, if m has any. No node can apply a malformed message, so its values do not matter.
func (s *captureStream) checkComputed(ctx context.Context, t *capturedTxn, subxid uint32, m *pgoutput.Logical) error {
	var sent struct {
		Head struct {
			Schema, Name string
			Columns      []pgoutput.Column
		}
		Schema, Name, Column, Value string // of an added column; Value is an array of one
		Type                        uint32
	}
	if t.out == nil || m.Prefix != payload.PrefixRows && m.Prefix != payload.PrefixMissing || anybytes.Unmarshal(m.Content, &sent) != nil {
		return nil //nolint:nilerr // see above
	}
	if m.Prefix == payload.PrefixMissing {
		columns, err := s.fragileAmong(ctx, []pgoutput.Column{{Name: sent.Column, Type: sent.Type}})
		if err != nil {
			return err
		}
		row := pgoutput.Tuple{{Kind: pgoutput.Null}}
		if text := textform.Sole([]byte(sent.Value)); text != nil {
			row[0] = pgoutput.Value{Kind: pgoutput.Text, Data: text}
		}
		return s.checkValues(ctx, t, subxid, sent.Schema+"."+sent.Name, columns, row)
	}
	columns, err := s.fragileAmong(ctx, sent.Head.Columns)
	var values struct{ Rows [][]*string }
	if err != nil || columns == nil || anybytes.Unmarshal(m.Content, &values) != nil {
		return err
	}
	for _, texts := range values.Rows {
		row := make(pgoutput.Tuple, len(texts))
		for i, text := range texts {
			if text != nil {
				row[i] = pgoutput.Value{Kind: pgoutput.Text, Data: []byte(*text)}
			}
		}
		if err := s.checkValues(ctx, t, subxid, sent.Head.Schema+"."+sent.Head.Name, columns, row); err != nil {
			return err
		}
	}
	return nil
}
