package initcopy

import (
	"context"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"

	"mtm"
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
