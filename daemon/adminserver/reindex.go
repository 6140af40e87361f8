package adminserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	ctl "mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/sql/gateway/api"
	"mtm/sql/statement"
)

// This file has REINDEX CONCURRENTLY run on every node. It cannot run in a transaction, and changes nothing that anybody sees: so each node runs
// it for itself, one after another's example, and what fails somewhere is told, and cleaned up there.

// reindexed is the answer to the method reindex.
type reindexed struct {
	Code  string `json:"code,omitempty"` // of an error of PostgreSQL's
	Error string `json:"error,omitempty"`
}

// ReindexOthers has the other nodes run what this node has run, all at once.
func (svc *Service) ReindexOthers(ctx context.Context, o api.Reindex) []*mtm.Error {
	go svc.TidyIndexes()
	r, err := svc.cfg.Members.Roster()
	if err != nil {
		return nil
	}
	failed := ctl.Each(r.Others(), func(id mtm.NodeID) *mtm.Error { return svc.reindexOn(ctx, id, o) })
	return slices.DeleteFunc(failed, func(e *mtm.Error) bool { return e == nil })
}

func (svc *Service) reindexOn(ctx context.Context, id mtm.NodeID, o api.Reindex) *mtm.Error {
	var a reindexed
	err := svc.callMember(ctx, id, func(ctx context.Context, conn *ctl.Conn) error {
		return ctl.In(conn, svc.cfg.Database).Call(ctx, "reindex", o, &a)
	})
	if err == nil && a.Error != "" {
		err = errors.New(a.Error)
	}
	if err == nil {
		return nil
	}
	svc.cfg.Log.Warn("REINDEX CONCURRENTLY failed on another node", logkey.Node, id, logkey.Error, err)
	code := a.Code
	if code == "" {
		code = mtm.CodeConnectionLost
	}
	return &mtm.Error{Code: code, Msg: fmt.Sprintf("node %d did not rebuild its indexes", id), Detail: err.Error(),
		Hint: "The indexes are unchanged. Repeat the statement, or connect to that node."}
}

// invalidIndexes are those that a failed REINDEX CONCURRENTLY leaves, among others. Who builds one now would wait for whoever wants to drop it.
const invalidIndexes = `SELECT indexrelid::regclass::text FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
	WHERE NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$'
	AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index p WHERE p.datname = current_database() AND p.relid = i.indrelid)`

// reindex runs it here, as the user who ran it elsewhere. What is not there is somebody's temporary table.
func (svc *Service) reindex(ctx context.Context, o api.Reindex) (reindexed, error) {
	stmts, ok := statement.Split(o.Text)
	if !ok || len(stmts) != 1 || !stmts[0].Has(statement.Everywhere) {
		return reindexed{}, fmt.Errorf("%.100q is not a REINDEX CONCURRENTLY statement", o.Text)
	}
	conn, err := svc.cfg.Connect(ctx, pgpool.Reindex)
	if err != nil {
		return reindexed{}, err
	}
	defer localpg.CloseNow(conn)
	var tuning map[string]string
	if err := anybytes.Unmarshal([]byte(cmp.Or(o.Tuning, "{}")), &tuning); err != nil {
		return reindexed{}, fmt.Errorf("read the settings for REINDEX: %w", err)
	}
	for _, sql := range []string{
		pgpool.Tune(tuning, false, o.SessionUser, o.Role), "SELECT set_config('search_path', " + mtm.QuoteLiteral(o.SearchPath) + ", false)",
		"SET SESSION AUTHORIZATION " + pgx.Identifier{o.SessionUser}.Sanitize(), "SET ROLE " + pgx.Identifier{o.Role}.Sanitize(),
	} {
		if err == nil {
			_, err = conn.PgConn().Exec(ctx, sql).ReadAll()
		}
	}
	if err == nil {
		err = takeSettings(ctx, conn, o.Settings)
	}
	if err == nil {
		_, err = conn.PgConn().Exec(ctx, o.Text).ReadAll()
	}
	go svc.TidyIndexes()
	var pg *pgconn.PgError
	switch {
	case err == nil:
		return reindexed{}, nil
	case errors.As(err, &pg) && (pg.Code == "42P01" || pg.Code == "42704"):
		return reindexed{}, nil
	}
	if pg != nil {
		return reindexed{Code: pg.Code, Error: pg.Message}, nil
	}
	return reindexed{}, err
}

// takeSettings gives the session those of Reindex.Settings, with its user's rights. A locale that this server lacks is left out.
func takeSettings(ctx context.Context, conn *pgx.Conn, object string) error {
	if object == "" {
		return nil
	}
	var settings map[string]string
	if err := anybytes.Unmarshal([]byte(object), &settings); err != nil {
		return fmt.Errorf("read the settings for REINDEX: %w", err)
	}
	for name, value := range settings {
		_, err := conn.Exec(ctx, "SELECT pg_catalog.set_config($1, $2, false)", pgx.QueryExecModeExec, name, value)
		if err != nil && !strings.HasPrefix(name, "lc_") {
			return err
		}
	}
	return nil
}

// tidyFor is for how long an index that is to go is waited for: its readers may take their time.
const tidyFor = time.Minute

// TidyIndexes drops what a failed REINDEX CONCURRENTLY left on this node, where the other nodes have nothing to drop. It passes over a
// table whose indexes are being built, so it must follow every REINDEX CONCURRENTLY, also a successful repetition.
func (svc *Service) TidyIndexes() {
	ctx, cancel := context.WithTimeout(context.Background(), tidyFor)
	defer cancel()
	if err := svc.dropInvalid(ctx); err != nil {
		svc.cfg.Log.Warn("a failed REINDEX CONCURRENTLY left invalid indexes", logkey.Error, err)
	}
}

func (svc *Service) dropInvalid(ctx context.Context) error {
	conn, err := svc.cfg.Connect(ctx, pgpool.Reindex)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	rows, _ := conn.Query(ctx, invalidIndexes)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "SET session_replication_role = replica"); err != nil {
		return err
	}
	for _, name := range names {
		_, dropErr := conn.Exec(ctx, "DROP INDEX CONCURRENTLY IF EXISTS "+name) // by itself: it can be in no transaction
		err = errors.Join(err, dropErr)
	}
	return err
}
