package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// PostgreSQL keeps no list of the rows that a transaction has locked. So a top-level SELECT with a locking clause gets one more column, the
// row column. For each locked table it has the strength, the table's OID and the row's ctid. The gateway takes the column out of the answer
// and keeps its values for the commit (rowlocks.go). As part of the result, it follows LIMIT, SKIP LOCKED and concurrent updates.

const (
	rowColumn    = "_mtm_locked_rows"
	rowColumnEnd = ") AS " + rowColumn + " "

	// maxLockingBind bounds, in bytes, a Bind that is read whole to give the row column a format.
	maxLockingBind = 64 << 20
	// maxTableNames bounds the names in a tableNames.
	maxTableNames = 10_000
)

// rowColumnText is what is added to the select list for these of its tables. The column is text, which is the same in both formats.
func rowColumnText(sel *statement.LockingSelect, tables []statement.LockedTable) string {
	var b strings.Builder
	if !sel.EmptyList {
		b.WriteByte(',')
	}
	for i, t := range tables {
		if i == 0 {
			b.WriteString(" pg_catalog.textcat('', ")
		} else {
			b.WriteString(" OPERATOR(pg_catalog.||) ")
		}
		fmt.Fprintf(&b, "pg_catalog.concat('%d ', %s.tableoid, ' ', %[2]s.ctid, ';')", t.Strength, t.Reference)
	}
	return b.String() + rowColumnEnd
}

// rowPatches adds the row column to st, for those of its tables that have a ctid which the client may read.
func (s *session) rowPatches(st *statement.Statement, text string) []statement.Patch {
	if st.Select == nil {
		return nil
	}
	first := !strings.Contains(text[:st.Start], ";")
	tables := slices.DeleteFunc(slices.Clone(st.Select.Tables), func(t statement.LockedTable) bool { return !s.showsCtid(t, first) })
	if len(tables) == 0 {
		return nil
	}
	return []statement.Patch{{At: st.Select.ListEnd, Text: rowColumnText(st.Select, tables)}}
}

// hasRowColumn reports whether the text was given a row column. h may be nil.
func (h *hidden) hasRowColumn() bool {
	return h != nil && slices.ContainsFunc(h.patches, func(p statement.Patch) bool { return strings.HasSuffix(p.Text, rowColumnEnd) })
}

// reportsAll reports whether the text was given a row column for all that sel locks. h may be nil.
func (h *hidden) reportsAll(sel *statement.LockingSelect) bool {
	whole := rowColumnText(sel, sel.Tables)
	return h != nil && !sel.Partial && slices.ContainsFunc(h.patches, func(p statement.Patch) bool { return p.Text == whole })
}

// hasRowColumn reports whether the statement has a row column. p may be nil.
func (p *prepared) hasRowColumn() bool { return p != nil && p.hide.hasRowColumn() }

// relayBind passes on a large Bind of portal.
func (s *session) relayBind(portal string, size int) (err error) {
	s.mu.Lock()
	def := s.stmts.portals[portal]
	s.mu.Unlock()
	if !def.hasRowColumn() || size > maxLockingBind {
		return s.relay(size)
	}
	at := len(s.toBackend)
	if s.toBackend, err = s.cr.AppendTo(s.toBackend, size); err != nil {
		return err
	}
	s.toBackend = wire.AddResultFormat(s.toBackend, at)
	return s.send()
}

// withoutRowField takes the row column out of a RowDescription that answers e.
func (s *session) withoutRowField(e expect, msg []byte) []byte {
	shorter, found := wire.CutLastField(msg, rowColumn)
	s.tx.rowColumn = found && e.op == 'Q'
	if found {
		return shorter
	}
	return msg
}

// bringsRowColumn reports whether the rows that answer e end with the row column.
func (s *session) bringsRowColumn(e expect) bool { return e.rowColumn || e.op == 'Q' && s.tx.rowColumn }

// withoutRowValue takes the row column out of a DataRow, and notes the rows that it names.
func (s *session) withoutRowValue(msg []byte) []byte {
	shorter, value, ok := wire.CutLastValue(msg)
	if !ok {
		return msg
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tx.block.rows.note(string(value))
	return shorter
}

// nameKind says whether the relations of one name have a ctid that a client may read.
type nameKind string

const (
	nameTable     nameKind = "table"     // all have
	nameOther     nameKind = "other"     // none has: they are views, or do not exist
	nameAmbiguous nameKind = "ambiguous" // it depends on the session's search_path or role
)

// nameKindSQL gives the nameKind of name $2, in schema $1 unless that is empty. The right to read some columns does not include ctid.
const nameKindSQL = `SELECT CASE WHEN bool_or(relkind IN ('r', 'p')) IS NOT TRUE THEN 'other'
		WHEN bool_and(relkind IN ('r', 'p') AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL)) THEN 'table'
		ELSE 'ambiguous' END
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relname = $2::text::name AND $1::text IN ('', nspname) AND relpersistence <> 't' AND relkind IN ('r', 'p', 'v', 'm', 'f')`

// showsCtidSQL asks the same of a client's session.
const showsCtidSQL = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace " +
	`WHERE c.relname OPERATOR(pg_catalog.=) $2::pg_catalog.name AND c.relkind OPERATOR(pg_catalog.=) ANY ('{r,p}'::pg_catalog."char"[]) ` +
	"AND CASE WHEN $1::pg_catalog.name OPERATOR(pg_catalog.=) '' THEN pg_catalog.pg_table_is_visible(c.oid) ELSE n.nspname OPERATOR(pg_catalog.=) $1 END " +
	"AND pg_catalog.has_table_privilege(c.oid, 'SELECT'))"

// showsCtid reports whether the client may read the ctid of t. The session itself is asked only if the shared catalog cannot tell.
// first: no statement precedes t's in its text.
func (s *session) showsCtid(t statement.LockedTable, first bool) bool {
	kind := s.srv.kindOfName(t.Schema, t.Name)
	s.mu.Lock()
	status, private := s.tx.status, s.tx.temporary || s.tx.block.ddl
	s.mu.Unlock()
	// A question takes the block's snapshot, so it must not overtake a SET TRANSACTION.
	mayAsk := !s.ext.open && (status == 'I' || status == 'T' && first && !slices.ContainsFunc(s.ext.metas, func(m meta) bool { return m.typ == 'E' }))
	if mayAsk && (private || kind == nameAmbiguous) {
		s.resetStep(false)
		s.inject(injShowsCtid, roleAsk, t.Schema, t.Name)
		st, err := s.carry() // the client's statement meets a lost connection itself
		if err == nil && st.err == nil {
			return st.value == "t"
		}
		s.mu.Lock()
		if st.err != nil && s.tx.status == 'E' {
			s.conflict.unreported = st.err
		}
		s.mu.Unlock()
	}
	return kind == nameTable
}

// tableNames remembers the nameKind of names until the catalog changes.
type tableNames struct {
	mu      sync.Mutex
	current func() bool // the catalog has not changed since kinds was begun
	kinds   map[[2]string]nameKind
}

// kindOfName is nameAmbiguous if the catalog cannot be read.
func (s *Server) kindOfName(schema, name string) nameKind {
	if s.own == nil || s.conf.Catalog == nil || strings.ContainsFunc(schema+name, func(r rune) bool { return r >= 0x80 }) {
		return nameAmbiguous // only the session knows the encoding of a name beyond ASCII
	}
	names, key := &s.tableNames, [2]string{schema, name}
	names.mu.Lock()
	if names.kinds == nil || !names.current() || len(names.kinds) >= maxTableNames {
		state := s.conf.Catalog()
		names.kinds, names.current = map[[2]string]nameKind{}, func() bool { return s.conf.Catalog() == state }
	}
	kinds := names.kinds
	kind, known := kinds[key]
	names.mu.Unlock()
	if known {
		return kind
	}
	kind, err := lookUp(s.own, func(ctx context.Context, conn *pgx.Conn) (kind nameKind, err error) {
		err = conn.QueryRow(ctx, nameKindSQL, schema, name).Scan(&kind)
		return kind, err
	})
	if err != nil {
		return nameAmbiguous
	}
	names.mu.Lock()
	defer names.mu.Unlock()
	kinds[key] = kind
	return kind
}
