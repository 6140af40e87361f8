package databases

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/pg/hidden"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// This file finds out, without changing anything, whether databases can be added, and what they will do otherwise then.

const leaveOutFix = "Or keep it local: run init-cluster with --all-databases=false, then mtmctl databases exclude, and then mtmctl databases add --all."

// Precheck looks at all databases beside the home, on a node that is in no cluster yet. occupied are those that are not empty.
func (r *Registry) Precheck(ctx context.Context) (checks []schema.CheckResult, occupied []string, err error) {
	home, err := r.orderSession(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer localpg.CloseNow(home)
	var names []string
	err = home.QueryRow(ctx, `SELECT ARRAY(SELECT datname::text FROM pg_database
		WHERE datname NOT IN (current_database(), 'template0', 'template1') AND datname !~ $1 ORDER BY 1)`, hidden.Pattern).Scan(&names)
	if len(names) > Limit {
		return []schema.CheckResult{{Name: "databases", Severity: schema.Fatal, Detail: errLimit.Msg, Fix: "Drop some. " + leaveOutFix}}, nil, nil
	}
	for _, name := range names {
		found, empty := r.check(ctx, home, name)
		if checks = append(checks, found...); !empty {
			occupied = append(occupied, name)
		}
	}
	return checks, occupied, err
}

// check gives the checks that one database fails.
func (r *Registry) check(ctx context.Context, home *pgx.Conn, name string) (failed []schema.CheckResult, empty bool) {
	var open bool
	if err := home.QueryRow(ctx, `SELECT datallowconn FROM pg_database WHERE datname = $1`, name).Scan(&open); err == nil && !open {
		failed = []schema.CheckResult{{
			Name: "connection", Severity: schema.Fatal, Detail: "it is closed to connections", Fix: "ALTER DATABASE " + ident(name) + " ALLOW_CONNECTIONS true;",
		}}
	} else if err = r.within(ctx, name, func(conn *pgx.Conn) error {
		facts, err := schema.ReadFactsBeside(ctx, conn, pgpool.OwnProcesses())
		failed, empty = schema.CheckBeside(facts), facts.Empty()
		return err
	}); err != nil {
		failed = []schema.CheckResult{{Name: "connection", Severity: schema.Fatal, Detail: err.Error(), Fix: "See PostgreSQL's log."}}
	}
	for i, c := range failed {
		if failed[i].Detail = fmt.Sprintf("database %q: %s", name, c.Detail); c.Severity == schema.Fatal {
			failed[i].Fix += " " + leaveOutFix
		}
	}
	return failed, empty
}

// checkAddition fails with the first reason why a database cannot be added.
func (r *Registry) checkAddition(ctx context.Context, home *pgx.Conn, name string) (empty bool, _ error) {
	failed, empty := r.check(ctx, home, name)
	for _, c := range failed {
		if c.Severity == schema.Fatal {
			return empty, fmt.Errorf("%s. %s", c.Detail, c.Fix)
		}
	}
	return empty, r.checkRoles(ctx, home, name)
}
