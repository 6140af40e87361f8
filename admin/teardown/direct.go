package teardown

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/admin/ownport"
	"mtm/internal/pg/fulldisk"
	"mtm/sql/schema"
)

// Direct is an admin.Uninstaller that opens a superuser's session with a PostgreSQL for each step. It knows of no mtmd.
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

// InspectInstallation implements admin.Uninstaller.
func (d Direct) InspectInstallation(ctx context.Context) (admin.Installation, error) {
	in := admin.Installation{Membership: admin.MemberNone}
	err := d.with(ctx, func(conn *pgx.Conn) (err error) {
		if in.Inventory, err = schema.Inspect(ctx, conn); err != nil {
			return err
		}
		locked := func(name string) error { // it has no prepared transactions, and Remove looks for its dependents
			include(&in.Inventory, schema.Inventory{Database: name})
			return nil
		}
		return eachOther(ctx, conn, locked, func(_ string, conn *pgx.Conn) error {
			other, err := schema.Inspect(ctx, conn)
			include(&in.Inventory, other)
			return err
		})
	})
	return in, err
}

// HoldCommits always fails.
func (Direct) HoldCommits(context.Context, bool) error { return errNoDaemon }

// ForgetCluster always fails.
func (Direct) ForgetCluster(context.Context) error { return errNoDaemon }

// SettlePrepared implements admin.Uninstaller.
func (d Direct) SettlePrepared(ctx context.Context, decisions schema.Decisions) error {
	return d.with(ctx, func(conn *pgx.Conn) error {
		if err := schema.Settle(ctx, conn, decisions); err != nil { // first: what it holds may lock another
			return err
		}
		return eachOther(ctx, conn, refuseLocked, func(_ string, conn *pgx.Conn) error { return schema.Settle(ctx, conn, decisions) })
	})
}

// ReadSequencePositions implements admin.Uninstaller.
func (d Direct) ReadSequencePositions(ctx context.Context) (positions schema.Positions, err error) {
	err = d.with(ctx, func(conn *pgx.Conn) (err error) {
		if positions, err = schema.ReadPositions(ctx, conn); err != nil {
			return err
		}
		return eachOther(ctx, conn, refuseLocked, func(database string, conn *pgx.Conn) error {
			theirs, err := schema.ReadPositions(ctx, conn)
			for name, position := range theirs {
				positions[positionPrefix(database)+name] = position
			}
			return err
		})
	})
	return positions, err
}

// RemoveInstallation implements admin.Uninstaller.
func (d Direct) RemoveInstallation(ctx context.Context, r schema.Removal) error {
	return d.with(ctx, func(conn *pgx.Conn) error {
		err := eachOther(ctx, conn, refuseLocked, func(database string, conn *pgx.Conn) error {
			return schema.Remove(ctx, conn, schema.Removal{Positions: positionsIn(r.Positions, database), KeepModes: r.KeepModes})
		})
		if err == nil {
			err = errors.Join(dropHidden(ctx, conn), fulldisk.ReleaseAll(ctx, conn))
		}
		if err != nil {
			return err
		}
		if err := schema.Remove(ctx, conn, r); err != nil {
			return err
		}
		return ownport.Open(ctx, conn)
	})
}
