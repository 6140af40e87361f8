package disks

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5"

	"mtm/internal/base/fulldisk"
)

const (
	// walAheadSQL adds up the segments that PostgreSQL has recycled or allocated for later.
	walAheadSQL = `SELECT coalesce(pg_catalog.sum(size), 0)::pg_catalog.int8 FROM pg_catalog.pg_ls_waldir() WHERE name OPERATOR(pg_catalog.~) '^[0-9A-F]{24}$'
		AND name OPERATOR(pg_catalog.>) pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()) COLLATE "C"`

	writersSQL = `SELECT pid FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL`
)

// server is a session in the node's PostgreSQL.
type server struct {
	conn  *pgx.Conn
	dir   string // its data directory
	local bool   // it runs on this machine
}

func newServer(ctx context.Context, conn *pgx.Conn) (_ *server, err error) {
	remote, tcp := conn.PgConn().Conn().RemoteAddr().(*net.TCPAddr)
	own, _ := conn.PgConn().Conn().LocalAddr().(*net.TCPAddr)
	s := &server{conn: conn, local: !tcp || remote.IP.IsLoopback() || own != nil && remote.IP.Equal(own.IP)}
	s.dir, err = fulldisk.DataDirectory(ctx, conn)
	return s, err
}

func (s *server) shelf(place fulldisk.Place) fulldisk.Shelf {
	return fulldisk.Shelf{Conn: s.conn, Dir: s.dir, Place: place}
}

func (s *server) walAhead(ctx context.Context) (size int64, err error) {
	err = s.conn.QueryRow(ctx, walAheadSQL).Scan(&size)
	return size, err
}

func (s *server) writers(ctx context.Context) ([]int32, error) {
	rows, _ := s.conn.Query(ctx, writersSQL) // CollectRows returns the error too
	return pgx.CollectRows(rows, pgx.RowTo[int32])
}
