package repair

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
)

// An index can answer every read, and still fail a write: a B-tree whose inner page has lost a link, for one. No comparison finds that, so the
// client's error becomes an incident, and the next repair rebuilds the table. It proves no row wrong, and quarantines no node.

const corruptLimit = 5 * time.Second

// namedSQL lists the tables with an index whose name is a word of message $1, in any language. The message has no schema, so several may match.
// It scans pg_class.
const namedSQL = `SELECT DISTINCT format('%s.%I', t.relnamespace::regnamespace, t.relname), current_database()::text
	FROM pg_class i JOIN pg_index ON indexrelid = i.oid LEFT JOIN pg_class main ON main.reltoastrelid = indrelid
	JOIN pg_class t ON t.oid = coalesce(main.oid, indrelid)
	WHERE t.relpersistence = 'p' AND t.relkind IN ('r', 'm')
		AND strpos(regexp_replace(concat(' ', $1::text, ' '), '\W', ' ', 'g'), regexp_replace(concat(' ', i.relname, ' '), '\W', ' ', 'g')) > 0 LIMIT $2`

// IndexIsCorrupt records an incident for the index in the message of PostgreSQL's error index_corrupted, unless its table has one.
func (svc *Service) IndexIsCorrupt(ctx context.Context, message string) {
	if err := svc.recordCorrupt(ctx, message); err != nil && ctx.Err() == nil {
		svc.cfg.Log.Warn("could not record an incident for a corrupt index; see the log of PostgreSQL, and run REINDEX", logkey.Error, err)
	}
}

func (svc *Service) recordCorrupt(ctx context.Context, message string) error {
	ctx, cancel := context.WithTimeout(ctx, corruptLimit)
	defer cancel()
	conn, err := svc.cfg.Connect(ctx, pgpool.Compare)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	rows, _ := conn.Query(ctx, namedSQL, strings.ToValidUTF8(message, " "), maxTables)
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Table, Database string }])
	if err != nil {
		return fmt.Errorf("find its table: %w", err)
	}
	for _, t := range tables {
		suspect := admin.SuspectTable{Table: t.Table, DatabaseID: svc.cfg.Logrep().Database}
		if suspect.DatabaseID != mtm.HomeDatabase {
			suspect.Database = t.Database
		}
		if err := svc.recordFault(suspect, "a client's statement", "has a corrupt index"); err != nil {
			return err
		}
	}
	return nil
}
