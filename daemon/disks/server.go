package disks

import (
	"context"
	"net"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/fulldisk"
	"mtm/internal/process/durable"
)

const (
	// walAheadSQL adds up the segments that PostgreSQL has recycled or allocated for later.
	walAheadSQL = `SELECT coalesce(pg_catalog.sum(size), 0)::pg_catalog.int8 FROM pg_catalog.pg_ls_waldir() WHERE name OPERATOR(pg_catalog.~) '^[0-9A-F]{24}$'
		AND name OPERATOR(pg_catalog.>) pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()) COLLATE "C"`

	writersSQL = `SELECT pid, backend_xid FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL`
)

// server is a session in the node's PostgreSQL.
type server struct {
	conn  *pgx.Conn
	dir   string // its data directory
	local bool   // it runs on this machine
	// walWithData is set if mtmd may not look at pg_wal, but has found that it lies on the disk of dir.
	walWithData bool
}

func newServer(ctx context.Context, conn *pgx.Conn) (_ *server, err error) {
	remote, tcp := conn.PgConn().Conn().RemoteAddr().(*net.TCPAddr)
	own, _ := conn.PgConn().Conn().LocalAddr().(*net.TCPAddr)
	s := &server{conn: conn, local: !tcp || remote.IP.IsLoopback() || own != nil && remote.IP.Equal(own.IP)}
	if s.dir, err = fulldisk.DataDirectory(ctx, conn); err != nil {
		return nil, err
	}
	if _, hidden := os.Stat(s.wal()); hidden != nil && s.local {
		err = s.findWAL(ctx)
	}
	return s, err
}

func (s *server) wal() string { return filepath.Join(s.dir, "pg_wal") }

// findWAL sets walWithData if a file in pg_wal takes its space from the disk of dir, and gives it back. Other writers can spoil a try.
func (s *server) findWAL(ctx context.Context) error {
	const (
		tries = 3
		bytes = 2 << 20
	)
	shelf := s.shelf(fulldisk.InWAL)
	free, _, hidden := durable.Space(s.dir)
	moves := func(size, by int64) bool {
		before := free
		_ = shelf.Resize(ctx, pieces, size) // then nothing moves
		free, _, _ = durable.Space(s.dir)
		return max(free-before-by, before+by-free) < bytes/2
	}
	s.walWithData = hidden == nil && free < 2*bytes // a try could take the last space
	for i := 0; i < tries && hidden == nil && !s.walWithData; i++ {
		taken := moves(bytes, -bytes)
		s.walWithData = moves(0, bytes) && taken
	}
	if s.walWithData {
		return shelf.Release(ctx)
	}
	return ctx.Err()
}

func (s *server) shelf(place fulldisk.Place) fulldisk.Shelf {
	return fulldisk.Shelf{Conn: s.conn, Dir: s.dir, Place: place}
}

func (s *server) walAhead(ctx context.Context) (size int64, err error) {
	err = s.conn.QueryRow(ctx, walAheadSQL).Scan(&size)
	return size, err
}

// writer is a transaction that has written.
type writer struct {
	PID int32
	XID uint32
}

func (s *server) writers(ctx context.Context) ([]writer, error) {
	rows, _ := s.conn.Query(ctx, writersSQL) // CollectRows returns the error too
	return pgx.CollectRows(rows, pgx.RowToStructByPos[writer])
}
