package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"mtm"
	"mtm/cmd/mtmctl/admin"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// precheckCopy finds out what this node's part in a copy would fail on: as the new node if the request names it, else as a donor.
// It changes nothing.
func (d *daemon) precheckCopy(ctx context.Context, text []byte) (admin.CopyAnswer, error) {
	var req admin.CopyRequest
	if err := json.Unmarshal(text, &req); err != nil {
		return admin.CopyAnswer{}, err
	}
	if mtm.NodeID(req.NewNode) == d.cfg.NodeID {
		return d.precheckTarget(ctx, req.Needs)
	}
	return d.precheckDonor(ctx, nodeState{ID: mtm.NodeID(req.NewNode), Peer: req.Peer})
}

func (d *daemon) precheckTarget(ctx context.Context, needs initcopy.Needs) (a admin.CopyAnswer, err error) {
	missing, err := needs.Missing(ctx, d.cfg.Postgres)
	if err != nil {
		return a, err
	}
	interrupted, err := d.loadAdding()
	if err != nil {
		return a, err
	}
	var taken []string
	if interrupted == nil { // else they are that copy's
		if taken, err = initcopy.NamesTaken(ctx, d.cfg.Postgres); err != nil {
			return a, err
		}
	}
	a.Checks = []admin.Check{
		checkOf("copy_logins", initcopy.TryLogins(ctx, d.cfg.Postgres),
			`The copy is made in a database mtm_filling, which is created from a session with template1. Let mtmd's role into both: put "local all all scram-sha-256" `+
				`above "local all all peer" in pg_hba.conf (over TCP, a host line for all databases), and reload PostgreSQL.`),
		checkOf("copy_databases", listError("databases with names that the copy needs", taken), "Drop or rename them."),
		checkOf("copy_needs", listError("the cluster's database uses what this server lacks", missing),
			"Install the extensions' packages. For a collation install the locale, and run: SELECT pg_import_system_collations('pg_catalog');"),
	}
	return a, nil
}

func (d *daemon) precheckDonor(ctx context.Context, fresh nodeState) (a admin.CopyAnswer, err error) {
	if a.Needs, err = initcopy.ReadNeeds(ctx, d.cfg.Postgres); err != nil {
		return a, err
	}
	conn, err := d.connect(ctx, "mtm_check")
	if err != nil {
		return a, err
	}
	defer closeNow(conn)
	misplaced, err := schema.UserObjects(ctx, conn)
	if err != nil {
		return a, err
	}
	a.Checks = []admin.Check{
		checkOf(fmt.Sprintf("peer_%d", fresh.ID), reach(ctx, d.peerAddress(fresh)), "Let the new node's peer port through the firewall."),
		checkOf("no_prepared_transactions", schema.CheckNonePrepared(ctx, conn), "End them with COMMIT PREPARED or ROLLBACK PREPARED (pg_prepared_xacts lists them)."),
		checkOf("user_objects", listError("user objects in schema mtm would not be copied", misplaced), schema.UserObjectsFix),
		checkOf(admin.CheckPgDump, initcopy.TryDump(ctx, d.cfg.Postgres),
			"Install the pg_dump of this server's version, and use only libpq's keywords in mtmd's setting postgres; or choose another --donor."),
	}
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
