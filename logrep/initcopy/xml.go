package initcopy

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/logrep/internal/textform"
)

// restoreXML corrects the rows of p, so that their xml values print here as they do on the source.
func restoreXML(ctx context.Context, conn *pgx.Conn, p Piece, rows io.Reader) (io.Reader, error) {
	var paths map[string][]textform.Path
	if err := conn.QueryRow(ctx, textform.TableXMLSQL(mtm.QuoteLiteral(p.Table))).Scan(&paths); err != nil {
		return nil, fmt.Errorf("find the xml columns of %s: %w", p.Table, err)
	}
	columns := map[int][]textform.Path{}
	for i, name := range lex(p.allColumns()).names() {
		if paths[name] != nil {
			columns[i] = paths[name]
		}
	}
	return textform.RestoreCopy(rows, columns), nil
}

// exactValues returns the select list of p, with the exact texts of lossy columns (sql/schema/exact.sql) if the database has schema mtm.
func exactValues(ctx context.Context, conn *pgx.Conn, p Piece) (string, error) {
	var installed bool
	if err := conn.QueryRow(ctx, "SELECT to_regproc('mtm.exact_text') IS NOT NULL").Scan(&installed); err != nil || !installed {
		return p.values(), err
	}
	lossy, err := names(ctx, conn, "SELECT attname::text FROM pg_attribute WHERE attrelid = "+mtm.QuoteLiteral(p.Table)+"::regclass AND mtm.is_lossy(atttypid)")
	if err != nil || len(lossy) == 0 {
		return p.values(), err
	}
	columns := lex(p.allColumns()).names()
	var list []string
	for i, item := range lex(p.values()).Items() {
		value := item.Span(0, len(item.Tokens)-1)
		if slices.Contains(lossy, columns[i]) {
			value = "mtm.exact_text(" + value + ")"
		}
		list = append(list, value)
	}
	return strings.Join(list, ", "), nil
}
