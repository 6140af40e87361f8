package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/internal/compare/damage"
	"mtm/internal/compare/indexprobe"
	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
	"mtm/logrep/rowsync"
	"mtm/proto/mtmpb"
)

// An entry of an index that points at a lost row cannot be seen, until another row takes that place and is found by the wrong key. So a table in
// which a node was wrong is rebuilt there, whatever a check says. A small one is rewritten, which blocks its users.

const (
	// deadTries is how often a rewrite waits for the transactions that may still see the discarded rows.
	deadTries = 10
	fitRows   = 50000
	fitLimit  = 10 * time.Second
)

var errForeignCode = errors.New("its owner is a superuser, who would have to run an ordinary role's function to build an index")

// rebuild is that of one table on this node.
type rebuild struct {
	conn  *pgx.Conn
	name  string // quoted, with its schema
	toast string // likewise; empty: it has none
	large bool   // and no catalog, whose indexes cannot be built concurrently
	local bool   // no other node has its rows, so none may be discarded
}

// rebuildSQL trusts the indexes of a superuser's table that an ordinary role controls only if all their parts are built in. A superuser's
// functions get no search_path into which such a role can write.
const rebuildSQL = `SELECT format('%s.%I', relnamespace::regnamespace, relname),
		coalesce(nullif(reltoastrelid, 0)::regclass::text, ''), c.oid >= 16384 AND pg_total_relation_size(c.oid) > $2,
		rolsuper AND mtm.controlling_role(c.oid) <> 0 AND NOT (SELECT coalesce(bool_and(num_nonnulls(indexprs, indpred) = 0 AND 16384 > ALL (indclass)
			AND 16384 > ALL (SELECT atttypid FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey))), true) FROM pg_index WHERE indrelid = c.oid),
		CASE WHEN rolsuper AND mtm.controlling_role(c.oid, path) <> 0 THEN 'pg_catalog, pg_temp' ELSE path END, c.oid IN (SELECT relid FROM mtm.local_tables)
	FROM pg_class c JOIN pg_authid o ON o.oid = relowner, concat_ws(',', nullif(mtm.usual_path(relowner, mtm.server_path()), ''), relnamespace::regnamespace) path
	WHERE c.oid = to_regclass($1) AND relkind IN ('r', 'm')`

func (d damageService) RebuildTable(ctx context.Context, req *mtmpb.DamagedTable) (*mtmpb.RebuiltTable, error) {
	if table := req.GetDamage(); table != nil {
		if err := d.svc.recordFault(admin.SuspectTableOf(table), "mtmctl repair", "is damaged"); err != nil {
			return nil, admin.Refusal(fmt.Errorf("record the damage: %w", err))
		}
	}
	if err := d.svc.rebuild(ctx, req.GetTable()); errors.Is(err, blocking.ErrBusy) {
		return &mtmpb.RebuiltTable{Busy: true}, nil
	} else if err != nil {
		return nil, admin.Refusal(err)
	}
	d.svc.cfg.Log.Info("rebuilt a table", events.Key, overview.EventRepair, "table", req.GetTable())
	return &mtmpb.RebuiltTable{}, nil
}

func (svc *Service) rebuild(ctx context.Context, table string) error {
	release, err := svc.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	conn, err := svc.cfg.Connect(ctx, pgpool.Repair)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	r := &rebuild{conn: conn}
	if err := r.prepare(ctx, table); errors.Is(err, pgx.ErrNoRows) { // it was dropped since its incident
		return nil
	} else if err != nil {
		return err
	}
	discard := func() error { return rowsync.New(svc.cfg.Logrep()).DiscardUnreadable(ctx, r.name) }
	if r.large {
		err = r.concurrently(ctx, discard)
		svc.cfg.TidyIndexes()
	} else {
		err = r.locking(ctx, "VACUUM (FULL) "+r.name)
	}
	if evidence, _ := damage.Of(err); evidence == damage.None || r.local {
		return err
	}
	return r.salvage(ctx, discard)
}

// prepare gives the session the settings under which the table's indexes find their rows. PostgreSQL builds them with the owner's rights.
func (r *rebuild) prepare(ctx context.Context, table string) error {
	var foreign bool
	var path string
	if _, err := r.conn.Exec(ctx, "SET client_connection_check_interval = '1s'"); err != nil {
		return err
	}
	if err := r.conn.QueryRow(ctx, rebuildSQL, table, blocking.SmallTable).Scan(&r.name, &r.toast, &r.large, &foreign, &path, &r.local); err != nil {
		return err
	}
	if foreign {
		return errForeignCode
	}
	settings, err := fittingSettings(ctx, r.conn, r.name)
	if err != nil {
		return err
	}
	settings["default_transaction_read_only"], settings["search_path"] = "on", path // what a function wrote would be on this node only
	_, err = r.conn.Exec(ctx, "SELECT pg_catalog.set_config(key, value, false) FROM pg_catalog.jsonb_each_text($1)", settings)
	return err
}

// fittingSettings are those of the table's owner, unless an index is known to have been written under others.
func fittingSettings(ctx context.Context, conn *pgx.Conn, table string) (indexprobe.Settings, error) {
	prober, err := indexprobe.New(ctx, conn)
	if err != nil {
		return nil, err
	}
	subjects, err := prober.Subjects(ctx, "")
	subjects = slices.DeleteFunc(subjects, func(s indexprobe.Subject) bool { return s.Table != table || !s.Computed || s.IsPartition() })
	if err != nil || len(subjects) == 0 {
		return indexprobe.Settings{}, err
	}
	usual, err := prober.Usual(ctx, subjects[0])
	if err != nil {
		return nil, err
	}
	searching := time.Now().Add(fitLimit)
	for _, s := range slices.DeleteFunc(subjects, func(s indexprobe.Subject) bool { return !s.CanProbe() }) {
		if fitting, fits := prober.Fit(ctx, s, indexprobe.Rows{First: fitRows}, usual, time.Now().Before(searching)); fits {
			usual = slices.Insert(usual, 0, fitting)
		}
	}
	return usual[0], nil
}

// locking runs a statement whose lock blocks the table's users, for a bounded time.
func (r *rebuild) locking(ctx context.Context, sql string) error {
	_, err := r.conn.Exec(ctx, fmt.Sprintf("SET lock_timeout = %d; SET statement_timeout = %d; SET deadlock_timeout = %d",
		blocking.LockWait.Milliseconds(), blocking.HoldLimit.Milliseconds(), blocking.DeadlockWait.Milliseconds()))
	if err != nil {
		return err
	}
	return blocking.Try(ctx, r.conn.PgConn(), func() error {
		_, err := r.conn.Exec(ctx, sql)
		return err
	})
}

// exclusionsSQL lists the indexes that cannot be built concurrently.
const exclusionsSQL = `SELECT pg_catalog.format('%I.%I', nspname, relname) FROM pg_catalog.pg_index
	JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) indexrelid JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) relnamespace
	WHERE indisexclusion AND indrelid OPERATOR(pg_catalog.=) $1::pg_catalog.text::pg_catalog.regclass`

// concurrently rebuilds the indexes, corrects the maps, and reads every page. It fails if that is not enough.
func (r *rebuild) concurrently(ctx context.Context, discard func() error) error {
	rows, _ := r.conn.Query(ctx, exclusionsSQL, r.name)
	exclusions, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, sql := range []string{"REINDEX TABLE CONCURRENTLY ", "VACUUM (DISABLE_PAGE_SKIPPING, TRUNCATE false) "} {
		if err == nil {
			_, err = r.conn.Exec(ctx, sql+r.name)
		}
	}
	for _, index := range exclusions {
		if err == nil {
			err = r.locking(ctx, "REINDEX INDEX "+index)
		}
	}
	if err == nil && r.toast != "" && !r.local { // a value may have lost its chunks
		if err = discard(); errors.Is(err, rowsync.ErrMaterialized) {
			return nil
		}
	}
	return err
}

// salvage rewrites a table without the pages and the rows that cannot be read.
func (r *rebuild) salvage(ctx context.Context, discard func() error) error {
	_, err := r.conn.Exec(ctx, "SET zero_damaged_pages = on")
	if err == nil && r.toast != "" {
		err = r.locking(ctx, "REINDEX TABLE "+r.toast)
	}
	for try := 0; err == nil; try++ {
		err = r.locking(ctx, "VACUUM (FULL) "+r.name)
		if evidence, _ := damage.Of(err); evidence == damage.None || try == deadTries {
			break
		}
		if try == 0 {
			err = discard()
		} else {
			err = retry.Pause(ctx, blocking.LockWait)
		}
	}
	return err
}

// blankSQL counts the pages without a header in the files of table $1. PostgreSQL extends a file by several such pages at once, so a longer run of
// them at the end does not count.
const blankSQL = `SELECT count(*) FILTER (WHERE blank AND (page < last_used OR last_used + 2 = pages)) FROM (
	SELECT *, coalesce(max(page) FILTER (WHERE NOT blank) OVER (), -1) AS last_used FROM (
		SELECT page, pages, pg_read_binary_file(path || coalesce('.' || nullif(page * size / segment, 0), ''), page * size % segment, 24) = decode(repeat('00', 24), 'hex')
		FROM pg_relation_filepath($1::text::regclass) path, CAST(current_setting('block_size') AS int8) size, pg_size_bytes(current_setting('segment_size')) segment,
			div(pg_relation_size($1::text::regclass), size) pages, generate_series(0, pages::int8 - 1) page) p (page, pages, blank)) p`

func (d damageService) CountBlankPages(ctx context.Context, req *mtmpb.DamagedTable) (*mtmpb.BlankPages, error) {
	conn, err := d.svc.cfg.Connect(ctx, pgpool.Compare)
	if err != nil {
		return nil, admin.Refusal(err)
	}
	defer localpg.CloseNow(conn)
	blank := &mtmpb.BlankPages{}
	if _, err = conn.Exec(ctx, "CHECKPOINT"); err == nil { // a new page is blank on the disk until then
		err = conn.QueryRow(ctx, blankSQL, req.GetTable()).Scan(&blank.Count)
	}
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return blank, nil
}
