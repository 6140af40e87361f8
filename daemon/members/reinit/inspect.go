package reinit

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	ctl "mtm/admin"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// oldCopy is what PostgreSQL holds under the name of the node's database.
type oldCopy struct {
	initcopy.Presence
	facts   schema.Facts // of another database if it does not exist
	node    mtm.NodeID   // as schema mtm says
	cluster string
	local   []string
	others  []string // replicated databases
}

// inspect describes the database, and checks what can be checked before it is destroyed.
func (sup *Supervisor) inspect(ctx context.Context, req ctl.InspectRequest) ctl.CopyState {
	old, err := readOldCopy(ctx, sup.cfg.Postgres)
	if err == nil {
		err = initcopy.TryLogins(ctx, sup.cfg.Postgres)
	}
	if err != nil {
		return ctl.CopyState{Checks: []ctl.Check{check("connection", false, err.Error(),
			"Start PostgreSQL, and let mtmd's role into all databases in pg_hba.conf. If the server is damaged, replace it by an empty one.")}}
	}
	f := old.facts
	state := ctl.CopyState{
		SystemIdentifier: f.SystemIdentifier, Database: old.Database, Exists: old.Exists, Bytes: old.Bytes, Roles: f.Roles, Others: old.others,
		Locale: ctl.LocaleOf(f), CollationVersion: f.CollationVersion, ZoneRules: f.ZoneRules, Checks: sup.checkOldCopy(old),
	}
	if old.Exists {
		state.Blank = f.Installed == 0 && f.Empty() && len(f.Prepared)+len(f.MtmSlots)+len(f.MtmOrigins) == 0
		state.LocalTables = append(old.local, f.Unlogged...)
	}
	for _, c := range schema.CheckFacts(afterDiscard(f), schema.CheckParams{Nodes: req.Nodes, Workers: sup.cfg.MaxWorkers}) {
		state.Checks = append(state.Checks, ctl.Check{Name: c.Name, OK: c.OK, Severity: string(c.Severity), Detail: c.Detail, Fix: c.Fix})
	}
	if old.Exists { // else add-node's checks find out, and there is nothing to lose
		missing, err := req.Needs.Missing(ctx, sup.cfg.Postgres)
		if err != nil {
			missing = []string{err.Error()}
		}
		state.Checks = append(state.Checks, noneOf("copy_needs", "this server lacks what the cluster's database uses", missing,
			"Install the extensions' packages, and the collations' locales."))
	}
	return state
}

func readOldCopy(ctx context.Context, dsn string) (old oldCopy, err error) {
	target, err := initcopy.NewTarget(ctx, dsn)
	if err != nil {
		return old, err
	}
	if old.Presence, err = target.Presence(ctx); err != nil {
		return old, err
	}
	err = target.Visit(ctx, old.Presence, func(conn *pgx.Conn) (err error) {
		if old.facts, err = schema.ReadFactsBeside(ctx, conn, pgpool.OwnProcesses()); err != nil || !old.Exists || old.facts.Installed == 0 {
			return err
		}
		var listsLocal bool // older versions of the schema do not
		err = conn.QueryRow(ctx, "SELECT id, cluster, to_regclass('mtm.local_tables') IS NOT NULL FROM mtm.node").Scan(&old.node, &old.cluster, &listsLocal)
		if err != nil || !listsLocal {
			return err
		}
		err = conn.QueryRow(ctx, "SELECT ARRAY(SELECT relid::text FROM mtm.local_tables JOIN pg_class c ON c.oid = relid ORDER BY 1 LIMIT 1000)").Scan(&old.local)
		if err != nil {
			return err
		}
		return old.addOthers(ctx, target, conn)
	})
	return old, err
}

// addOthers adds what goes with the other replicated databases.
func (old *oldCopy) addOthers(ctx context.Context, target *initcopy.Target, home *pgx.Conn) error {
	return target.VisitOthers(ctx, home, func(o initcopy.Other, conn *pgx.Conn) error {
		old.others = append(old.others, o.Name)
		var bytes int64
		var local []string
		err := conn.QueryRow(ctx, `SELECT pg_database_size(current_database()), ARRAY(SELECT format('%I.%s', current_database(), c.oid::regclass) FROM pg_class c
			WHERE relkind IN ('r', 'p') AND relnamespace <> 'mtm'::regnamespace AND (relpersistence = 'u' OR c.oid IN (SELECT relid FROM mtm.local_tables))
			ORDER BY 1 LIMIT 1000)`).Scan(&bytes, &local)
		if old.Bytes, old.local = old.Bytes+bytes, append(old.local, local...); err != nil {
			return fmt.Errorf("database %q: %w", o.Name, err)
		}
		return nil
	})
}

// checkOldCopy refuses a database that is not this node's copy, or that cannot be dropped.
func (sup *Supervisor) checkOldCopy(old oldCopy) []ctl.Check {
	const mend = "Correct the setting postgres in mtmd.toml. If that database is of no use, drop it yourself."
	checks := []ctl.Check{noneOf("one_cluster", "other databases of this server belong to a cluster", old.OtherCopies, mend)}
	switch f := old.facts; {
	case !old.Exists:
		return checks
	case f.Installed != 0:
		checks = append(checks, check("own_copy", old.node == sup.cfg.NodeID && old.cluster == sup.cfg.Cluster,
			fmt.Sprintf("database %q belongs to node %d of cluster %q", old.Database, old.node, old.cluster), mend))
	case !f.Empty() || f.ForeignSchema:
		checks = append(checks, check("own_copy", false, fmt.Sprintf("database %q holds data, and is no copy of a cluster", old.Database), mend))
	}
	return append(checks,
		noneOf("no_subscriptions", "the database has subscriptions", old.facts.Subscriptions, "For each: DROP SUBSCRIPTION …;"),
		noneOf("no_active_slots", "logical replication slots of the database are in use", old.ActiveSlots, "Stop their consumers."))
}

// afterDiscard is what the facts will be when the database is empty, and mtmd has let go of the server.
func afterDiscard(f schema.Facts) schema.Facts {
	return schema.Facts{
		Version: f.Version, Database: f.Database, User: f.User, Superuser: f.Superuser, LoginMethod: f.LoginMethod, InRecovery: f.InRecovery,
		Settings: f.Settings, SlotsUsed: f.SlotsUsed - len(f.MtmSlots), OriginsUsed: f.OriginsUsed - len(f.MtmOrigins),
		SendersUsed: max(f.SendersUsed-len(f.MtmSlots), 0), ConnLimit: -1,
	}
}

func check(name string, ok bool, detail, fix string) ctl.Check {
	if ok {
		fix = ""
	}
	return ctl.Check{Name: name, OK: ok, Severity: string(schema.Fatal), Detail: detail, Fix: fix}
}

// noneOf is a prerequisite that is met if there are no items.
func noneOf(name, what string, items []string, fix string) ctl.Check {
	if len(items) == 0 {
		return check(name, true, "", "")
	}
	return check(name, false, what+": "+strings.Join(items, ", "), fix)
}
