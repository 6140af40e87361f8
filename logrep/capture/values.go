package capture

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/readback"
	"mtm/logrep/internal/textform"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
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

// fragileTypes is what a stream knows of types.
type fragileTypes struct {
	// bases has the fragile types of domains, as decoding tells them. It also tells a domain that only its own transaction sees.
	bases map[uint32]uint32

	// The rest holds until the next DDL.
	state     *nodestate.State
	known     readback.Types
	generated map[uint32][]fragileColumn // by table
}

func (s *captureStream) currentTypes() *fragileTypes {
	if state := s.cfg.Catalog.Current(); s.types.state != state {
		s.types = fragileTypes{s.types.bases, state, readback.Types{}, map[uint32][]fragileColumn{}}
	}
	return &s.types
}

// describe takes decoding's message about a type, which has the name of its base type.
func (f *fragileTypes) describe(m pgoutput.Type) {
	delete(f.bases, m.ID)
	if base := readback.BuiltIn(m.Name); m.Schema == "" && base != 0 {
		if f.bases == nil {
			f.bases = map[uint32]uint32{}
		}
		f.bases[m.ID] = base
	}
}

func (s *captureStream) fragileAmong(ctx context.Context, columns []pgoutput.Column) (list []fragileColumn, err error) {
	types := s.currentTypes()
	for i, c := range columns {
		parts, err := types.known.Fragile(ctx, s.lists, cmp.Or(types.bases[c.Type], c.Type))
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
		return s.checkValues(ctx, t, readback.Column{Subxid: subxid, Table: rel.name}, rel.fragile.list, m.New)
	case *pgoutput.Update:
		for i := 0; m.OldKind == 'O' && i < min(len(m.Old), len(m.New)); i++ {
			if m.Old[i].Kind == pgoutput.Text && bytes.Equal(m.Old[i].Data, m.New[i].Data) { // no peer reads it
				m.New[i].Kind = pgoutput.Unchanged
			}
		}
		return s.checkValues(ctx, t, readback.Column{Subxid: subxid, Table: rel.name}, rel.fragile.list, m.New)
	}
	return err
}

func (s *captureStream) checkValues(ctx context.Context, t *capturedTxn, where readback.Column, columns []fragileColumn, row pgoutput.Tuple) error {
	for _, c := range columns {
		if c.place >= len(row) || row[c.place].Kind != pgoutput.Text {
			continue
		}
		if t.flags&mtm.PayloadDDL != 0 { // it may have changed a composite type, which only its own session sees
			c.parts = slices.DeleteFunc(slices.Clone(c.parts), func(f readback.Fragile) bool { return f.Path.HasField() })
		}
		where.Name = c.name
		if err := t.values.Add(ctx, s.lists, where, row[c.place].Data, c.parts); err != nil {
			return err
		}
	}
	return nil
}

// checkComputed takes the values that DDL has computed, if m has any. No node can apply a malformed message, so its values do not matter.
func (s *captureStream) checkComputed(ctx context.Context, t *capturedTxn, subxid uint32, m *pgoutput.Logical) error {
	if m.Prefix == payload.PrefixDerive {
		return s.checkGenerated(ctx, t, subxid, m.Content)
	}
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
		return s.checkValues(ctx, t, readback.Column{Subxid: subxid, Table: sent.Schema + "." + sent.Name, Exact: true}, columns, row)
	}
	columns, err := s.fragileAmong(ctx, sent.Head.Columns)
	var values struct{ Rows [][]*string }
	if err != nil || columns == nil || anybytes.Unmarshal(m.Content, &values) != nil {
		return err
	}
	where := readback.Column{Subxid: subxid, Table: sent.Head.Schema + "." + sent.Head.Name, Exact: true}
	for _, texts := range values.Rows {
		row := make(pgoutput.Tuple, len(texts))
		for i, text := range texts {
			if text != nil {
				row[i] = pgoutput.Value{Kind: pgoutput.Text, Data: []byte(*text)}
			}
		}
		if err := s.checkValues(ctx, t, where, columns, row); err != nil {
			return err
		}
	}
	return nil
}

// checkGenerated takes the generated values of a new row, if message has any (mtm.row_message). Peers compute those that are not sent.
func (s *captureStream) checkGenerated(ctx context.Context, t *capturedTxn, subxid uint32, message []byte) error {
	head, _, isNew := bytes.Cut(message[:min(len(message), len(`["4294967295","true"`))], []byte(`","true"`))
	id, err := strconv.ParseUint(string(bytes.TrimPrefix(head, []byte(`["`))), 10, 32)
	rel := s.find(t, uint32(id))
	if !isNew || err != nil || t.out == nil || rel == nil || !rel.replicated {
		return nil //nolint:nilerr // it has settings, or an old row
	}
	columns, err := s.fragileGenerated(ctx, uint32(id))
	var fields []*string
	if err != nil || columns == nil || anybytes.Unmarshal(message, &fields) != nil {
		return err
	}
	for pair := range slices.Chunk(fields[2:], 2) {
		at := slices.IndexFunc(columns, func(c fragileColumn) bool { return pair[0] != nil && c.name == *pair[0] })
		if at < 0 || len(pair) < 2 || pair[1] == nil {
			continue
		}
		column := fragileColumn{name: columns[at].name, parts: columns[at].parts}
		row := pgoutput.Tuple{{Kind: pgoutput.Text, Data: []byte(*pair[1])}}
		if err := s.checkValues(ctx, t, readback.Column{Subxid: subxid, Table: rel.name, Exact: true}, []fragileColumn{column}, row); err != nil {
			return err
		}
	}
	return nil
}

func (s *captureStream) fragileGenerated(ctx context.Context, table uint32) ([]fragileColumn, error) {
	if list, known := s.currentTypes().generated[table]; known {
		return list, nil
	}
	generated := s.types.generated // DDL during the query outdates it
	rows, err := postgres.Query(ctx, s.lists, "SELECT attname, atttypid FROM pg_attribute WHERE attrelid = $1 AND attgenerated = 's'", postgres.Decimal(table))
	if err != nil {
		return nil, fmt.Errorf("list the generated columns of table %d: %w", table, err)
	}
	var columns []pgoutput.Column
	for _, row := range rows {
		typ, err := strconv.ParseUint(string(row[1]), 10, 32)
		if err != nil {
			return nil, err
		}
		columns = append(columns, pgoutput.Column{Name: string(row[0]), Type: uint32(typ)})
	}
	list, err := s.fragileAmong(ctx, columns)
	if err == nil {
		generated[table] = list
	}
	return list, err
}
