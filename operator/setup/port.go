package setup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/jackc/pgx/v5"

	"mtm/admin/movein"
	"mtm/admin/ownport"
)

// planPort closes PostgreSQL's own port to ordinary roles. A server that is in use is only prepared, and serves its clients until it joins a
// cluster. A member that is not prepared is left as it is, since the role must come to all nodes at once.
func (pg *postgres) planPort(ctx context.Context) error {
	var port ownport.Port
	var edits []ownport.Edit
	err := pg.withPort(ctx, func(conn *pgx.Conn, found ownport.Port) (err error) {
		port = found
		edits, err = port.Closing(ctx, conn)
		return err
	})
	if err != nil {
		return err
	}
	member := pg.database != nil && pg.database.Installed != 0
	if !member && !port.Prepared {
		pg.addSQL(ownport.PrepareSQL, "")
	}
	switch {
	case len(edits) == 0:
	case member && !port.Prepared:
		pg.leave("ordinary roles can write past the cluster (%s): point their programs at the gateway, run %s through a gateway, and repeat the command",
			ownport.Describe(port.Openings()), ownport.PrepareSQL)
	case !member && !pg.isNew():
		pg.Differences = append(pg.Differences, "own_port: when the server joins a cluster, these rules cease to admit ordinary roles: "+
			ownport.Describe(port.Openings())+". Point their programs at the gateway then.")
	default:
		for _, e := range edits {
			pg.add(KindHBA, e.File, "close PostgreSQL's own port to ordinary roles, and reload", pg.closePort, e.Added...)
		}
	}
	return nil
}

// isNew reports whether nobody has used the server or its main database yet.
func (pg *postgres) isNew() bool {
	return pg.server.IsNew() && (pg.database == nil || pg.database.Empty())
}

// closePort reads the rules again, since earlier changes may have moved them.
func (pg *postgres) closePort(ctx context.Context) error {
	return pg.withPort(ctx, func(conn *pgx.Conn, port ownport.Port) error { return port.Close(ctx, conn) })
}

// withPort surveys the port as mtmd will, from the main database if that exists.
func (pg *postgres) withPort(ctx context.Context, use func(*pgx.Conn, ownport.Port) error) error {
	conn := pg.conn
	if pg.database != nil {
		var err error
		if conn, err = pg.connect(ctx, pg.mtmd.Database); err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
	}
	server, err := movein.Read(ctx, conn, pg.mtmd.Database, pg.mtmd.User)
	if err != nil {
		return err
	}
	if server.From, err = pg.gatewayAddress(ctx); err != nil {
		return err
	}
	port, err := ownport.Read(ctx, conn, server, pg.mtmd.Database)
	if err != nil {
		return err
	}
	return use(conn, port)
}

// gatewayAddress is where PostgreSQL sees mtmd come from. It is invalid for the socket.
func (pg *postgres) gatewayAddress(ctx context.Context) (netip.Addr, error) {
	if isSocket(pg.mtmd.Host) {
		return netip.Addr{}, nil
	}
	// UDP chooses the source address as TCP would, and sends nothing.
	conn, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(pg.mtmd.Host, strconv.Itoa(int(pg.mtmd.Port))))
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the address from which mtmd connects: %w", err)
	}
	defer func() { _ = conn.Close() }()
	from, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return from.Addr(), err
}
