package admin

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"mtm/sql/schema"
)

// Direct is an Uninstaller that opens a superuser's session with a PostgreSQL for each step. It knows of no mtmd.
type Direct func(context.Context) (*pgx.Conn, error)

func (d Direct) with(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := d(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	return do(conn)
}

var errNoDaemon = errors.New("a direct connection cannot stop mtmd")

// InspectInstallation implements Uninstaller.
func (d Direct) InspectInstallation(ctx context.Context) (Installation, error) {
	in := Installation{Membership: MemberNone}
	err := d.with(ctx, func(conn *pgx.Conn) (err error) {
		in.Inventory, err = schema.Inspect(ctx, conn)
		return err
	})
	return in, err
}

// HoldCommits always fails.
func (Direct) HoldCommits(context.Context, bool) error { return errNoDaemon }

// ForgetCluster always fails.
func (Direct) ForgetCluster(context.Context) error { return errNoDaemon }

// SettlePrepared implements Uninstaller.
func (d Direct) SettlePrepared(ctx context.Context, decisions schema.Decisions) error {
	return d.with(ctx, func(conn *pgx.Conn) error { return schema.Settle(ctx, conn, decisions) })
}

// ReadSequencePositions implements Uninstaller.
func (d Direct) ReadSequencePositions(ctx context.Context) (positions schema.Positions, err error) {
	err = d.with(ctx, func(conn *pgx.Conn) (err error) {
		positions, err = schema.ReadPositions(ctx, conn)
		return err
	})
	return positions, err
}

// RemoveInstallation implements Uninstaller.
func (d Direct) RemoveInstallation(ctx context.Context, r schema.Removal) error {
	return d.with(ctx, func(conn *pgx.Conn) error { return schema.Remove(ctx, conn, r) })
}
