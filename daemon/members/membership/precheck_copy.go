package membership

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// PrecheckCopy finds out what this node's part in a copy would fail on: as the new node if the request names it, else as a donor.
// It changes nothing.
func (mgr *Manager) PrecheckCopy(ctx context.Context, req admin.CopyRequest) (admin.CopyAnswer, error) {
	if mtm.NodeID(req.NewNode) == mgr.cfg.NodeID {
		return mgr.precheckTarget(ctx, req.Needs)
	}
	return mgr.precheckDonor(ctx, store.Node{ID: mtm.NodeID(req.NewNode), Peer: req.Peer})
}

func (mgr *Manager) precheckTarget(ctx context.Context, needs initcopy.Needs) (a admin.CopyAnswer, err error) {
	missing, err := needs.Missing(ctx, mgr.cfg.Postgres)
	if err != nil {
		return a, err
	}
	interrupted, err := mgr.loadAdding()
	if err != nil {
		return a, err
	}
	var taken []string
	if interrupted == nil { // else they are that copy's
		if taken, err = initcopy.NamesTaken(ctx, mgr.cfg.Postgres); err != nil {
			return a, err
		}
	}
	a.Checks = []admin.Check{
		checkOf("copy_logins", initcopy.TryLogins(ctx, mgr.cfg.Postgres),
			`The copy is made in a database mtm_filling, which is created from a session with template1. Let mtmd's role into both: put "local all all md5" `+
				`above "local all all peer" in pg_hba.conf (over TCP, a host line for all databases), and reload PostgreSQL.`),
		checkOf("copy_databases", listError("databases with names that the copy needs", taken), "Drop or rename them."),
		checkOf("copy_needs", listError("this server lacks extensions or collations that the cluster's database uses", missing),
			"Install the extensions' packages. For a collation install the locale, and run: SELECT pg_import_system_collations('pg_catalog');"),
	}
	return a, nil
}

func (mgr *Manager) precheckDonor(ctx context.Context, fresh store.Node) (a admin.CopyAnswer, err error) {
	if a.Needs, err = initcopy.ReadNeeds(ctx, mgr.cfg.Postgres); err != nil {
		return a, err
	}
	conn, err := mgr.cfg.Connect(ctx, pgpool.Check)
	if err != nil {
		return a, err
	}
	defer localpg.CloseNow(conn)
	misplaced, err := schema.UserObjects(ctx, conn)
	if err != nil {
		return a, err
	}
	a.Checks = []admin.Check{
		checkOf(fmt.Sprintf("peer_%d", fresh.ID), reach(ctx, mgr.PeerAddress(fresh)), "Let the new node's peer port through the firewall."),
		checkOf("no_prepared_transactions", schema.CheckNonePrepared(ctx, conn), "End them with COMMIT PREPARED or ROLLBACK PREPARED (pg_prepared_xacts lists them)."),
		checkOf("user_objects", listError("user objects in schema mtm would not be copied", misplaced), schema.UserObjectsFix),
		checkOf(admin.CheckPgDump, initcopy.TryDump(ctx, mgr.cfg.Postgres),
			"Install the pg_dump of this server's version, and use only libpq's keywords in mtmd's setting postgres; or choose another --donor."),
	}
	filling, err := mgr.cfg.Subscriptions(ctx, conn)
	subscribed := checkOf("subscriptions", cmp.Or(err, listError(schema.SubscriptionsProblem, filling)), schema.SubscriptionsFix)
	subscribed.Severity = string(schema.Warning)
	a.Checks = append(a.Checks, subscribed)
	return a, nil
}

// checkOf is a prerequisite that is met if err is nil.
func checkOf(name string, err error, fix string) admin.Check {
	c := admin.Check{Name: name, OK: err == nil, Severity: string(schema.Fatal)}
	if err != nil {
		c.Detail, c.Fix = err.Error(), fix
	}
	return c
}

// listError is nil if there are no items.
func listError(what string, items []string) error {
	if len(items) == 0 {
		return nil
	}
	return fmt.Errorf("%s: %s", what, strings.Join(items, ", "))
}
