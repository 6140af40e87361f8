package reinit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/jackc/pgx/v5"

	ctl "mtm/admin"
	"mtm/daemon/health/repair"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// maxNamed is how many tables with rows are looked for; one is enough to refuse.
const maxNamed = 20

// ownTablesSQL names the tables whose rows are not replicated, and that may have some. %s gives the local ones.
const ownTablesSQL = `SELECT c.oid::regclass::text FROM pg_class c
	WHERE c.relkind = 'r' AND c.relnamespace <> 'mtm'::regnamespace
		AND (c.relpersistence = 'u' OR c.oid IN (SELECT relid FROM %s l UNION SELECT p.relid FROM %[1]s l, pg_partition_tree(l.relid) p))
		AND pg_relation_size(c.oid) > 0 ORDER BY 1`

// checkOwnData refuses to destroy data that no other node has, unless the operator has given it up. What cannot be read may be such data.
func (sup *Supervisor) checkOwnData(ctx context.Context, givenUp, writesGivenUp bool) ctl.Check {
	bypassed := !writesGivenUp && repair.OpenIncidents(sup.cfg.DataDir, slog.New(slog.DiscardHandler)).Bypassed()
	found, err := ownData(ctx, sup.cfg.Postgres, bypassed)
	if err != nil {
		found = append(found, fmt.Sprintf("perhaps more, since the database cannot be read (%v)", err))
	}
	c := noneOf(ctl.CheckOwnData, "no other node has", found, "Save what you need with pg_dump on a direct connection (large objects: --blobs). "+
		"Then repeat the command with --discard-local-data.")
	if givenUp && !c.OK {
		c.Severity, c.Fix = string(schema.Warning), "It is lost, as --discard-local-data allows."
	}
	return c
}

// ownData describes what a copy of another node would not bring back. A database that is missing, or no copy of a cluster, has none.
func ownData(ctx context.Context, dsn string, bypassed bool) (found []string, err error) {
	target, err := initcopy.NewTarget(ctx, dsn)
	if err != nil {
		return nil, err
	}
	presence, err := target.Presence(ctx)
	if err != nil || !presence.Exists {
		return nil, err
	}
	visit := func(do func(*pgx.Conn) error) error {
		return target.Visit(ctx, presence, func(conn *pgx.Conn) error {
			if _, err := conn.Exec(ctx, "SET search_path = pg_catalog, pg_temp; SET lock_timeout = '2s'"); err != nil {
				return err
			}
			return do(conn)
		})
	}
	var tables []string
	if err := visit(func(conn *pgx.Conn) (err error) {
		found, tables, err = readOwnData(ctx, conn, bypassed)
		return err
	}); err != nil {
		return found, err
	}
	var filled []string
	for _, table := range tables {
		if len(filled) == maxNamed {
			filled = append(filled, "and perhaps more")
			break
		}
		// Unlike a query, COPY plans nothing, and so runs no code of the table's owner.
		err = visit(func(conn *pgx.Conn) error {
			_, err := conn.PgConn().CopyTo(ctx, firstRow{}, "COPY "+table+" TO STDOUT")
			return err
		})
		if errors.Is(err, errHasRows) {
			filled, err = append(filled, table), nil
		} else if err != nil {
			break
		}
	}
	if len(filled) > 0 {
		found = append(found, "the rows of the local or unlogged tables "+strings.Join(filled, ", "))
	}
	return found, err
}

// readOwnData returns what the catalogs tell, and the tables that remain to be looked into.
func readOwnData(ctx context.Context, conn *pgx.Conn, bypassed bool) (found, tables []string, err error) {
	var large int64
	var installed, listsLocal bool // older versions of the schema have no such list
	err = conn.QueryRow(ctx, `SELECT count(*), to_regclass('mtm.node') IS NOT NULL, to_regclass('mtm.local_tables') IS NOT NULL
		FROM pg_largeobject_metadata WHERE `+schema.KeepsLargeObjectsLocal).Scan(&large, &installed, &listsLocal)
	if err != nil || !installed {
		return nil, nil, err
	}
	if large > 0 {
		found = append(found, fmt.Sprintf("its large objects (%d)", large))
	}
	if bypassed {
		found = append(found, "the writes that bypassed its gateway (see mtmctl events --kind incident)")
	}
	objects, err := schema.UserObjects(ctx, conn)
	if err != nil {
		return found, nil, err
	}
	if len(objects) > 0 {
		found = append(found, "the user objects in schema mtm ("+strings.Join(objects, ", ")+")")
	}
	local := "(SELECT NULL::regclass AS relid)"
	if listsLocal {
		local = "mtm.local_tables"
	}
	rows, _ := conn.Query(ctx, fmt.Sprintf(ownTablesSQL, local)) // CollectRows returns the error
	tables, err = pgx.CollectRows(rows, pgx.RowTo[string])
	return found, tables, err
}

var errHasRows = errors.New("the table has rows")

// firstRow ends a COPY, and its session, at the first row.
type firstRow struct{}

func (firstRow) Write([]byte) (int, error) { return 0, errHasRows }
