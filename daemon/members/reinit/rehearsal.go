package reinit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	ctl "mtm/admin"
	"mtm/daemon/members/membership"
	"mtm/internal/mtm"
	"mtm/logrep/conninfo"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// rehearsals implements ctl.Rehearser.
type rehearsals struct {
	sup     *Supervisor
	members *membership.Manager // nil: no daemon runs
}

var errNoOperator = errors.New("only the admin certificate may rehearse a copy")

// Rehearser is the one of all daemons of this process.
func (sup *Supervisor) Rehearser() *membership.Rehearser { return sup.rehearser }

// InviteGuest implements ctl.Rehearser.
func (r rehearsals) InviteGuest(ctx context.Context, guest mtm.NodeID) error {
	switch {
	case !ctl.FromOperator(ctx):
		return errNoOperator
	case r.members == nil:
		return errors.New("the node is not running")
	}
	return r.members.InviteGuest(ctx, guest)
}

// Rehearse implements ctl.Rehearser.
func (r rehearsals) Rehearse(ctx context.Context, req ctl.RehearseRequest, tell func(ctl.AddProgress) error) (string, error) {
	if !ctl.FromOperator(ctx) {
		return "", errNoOperator
	}
	r.sup.rehearsing.Add(1)
	defer r.sup.rehearsing.Add(-1)
	defer notify(r.sup.asked)
	return r.sup.rehearser.Rehearse(ctx, req, tell)
}

// checkReplaceable fails if the server has data in a database of that name, which would outlast the old copy.
func (sup *Supervisor) checkReplaceable(ctx context.Context, name string) error {
	old, err := readOldCopy(ctx, sup.cfg.Postgres)
	if err != nil || slices.Contains(old.others, name) {
		return err
	}
	dsn, err := conninfo.WithDatabase(sup.cfg.Postgres, name)
	if err != nil {
		return err
	}
	namesake, err := initcopy.NewTarget(ctx, dsn)
	if err != nil {
		return err
	}
	presence, err := namesake.Presence(ctx)
	if err != nil || !presence.Exists {
		return err
	}
	return namesake.Visit(ctx, presence, func(conn *pgx.Conn) error {
		object, err := schema.FirstObject(ctx, conn)
		if err == nil && object != "" {
			err = fmt.Errorf("node %d has a database %q of its own, with %s: drop or rename it there", sup.cfg.NodeID, name, object)
		}
		return err
	})
}
