package fulldisk

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// mtmd may not write in PostgreSQL's directories, so PostgreSQL writes the pieces there, by COPY. That takes no WAL and no transaction ID.

// Pieces is how many files make up the reserve of one disk.
const Pieces = 4

// Place begins the paths of the pieces in PostgreSQL's data directory.
type Place string

// The pieces are named like PostgreSQL's own temporary files. So backups leave them out, and PostgreSQL removes them when it starts after a
// crash, which gives it the room to recover.
const (
	InData Place = "base/pgsql_tmp/pgsql_tmp.mtm_reserve."
	InWAL  Place = "pg_wal/xlogtemp.mtm_reserve."
)

const (
	// fillSQL writes a number of blocks, none of which can be compressed.
	fillSQL = `COPY (SELECT block FROM (SELECT pg_catalog.string_agg(pg_catalog.sha512(pg_catalog.int4send(g)), '') FROM pg_catalog.generate_series(1, 4096) g) b (block),
		pg_catalog.generate_series(1, %d)) TO %s (FORMAT binary)`
	block    = 256 << 10
	emptySQL = `COPY (SELECT WHERE false) TO %s`
	sizeSQL  = `SELECT coalesce((pg_catalog.pg_stat_file($1, true)).size, 0)`

	// freeSQL gives freeFile a byte for each KiB that is free in a directory. The file has no blocks, so a full disk has room for it.
	freeSQL = `COPY (SELECT WHERE false) TO PROGRAM 'kib=$(($(stat -f -c "%%a * %%S / 1024" %s/))) &&
		dd if=/dev/null of=` + freeFile + ` bs=1 seek=$((kib < 1048576 ? kib : 1048576)) 2>/dev/null'`
	freeFile = "pg_stat_tmp/mtm_free"

	// spillSQL has PostgreSQL make base/pgsql_tmp, which it does for its first temporary file.
	spillSQL = `SET LOCAL work_mem = 64; SET LOCAL temp_tablespaces = pg_default; SELECT pg_catalog.count(*) FROM pg_catalog.generate_series(1, 8000);`
)

// DataDirectory asks PostgreSQL for its own.
func DataDirectory(ctx context.Context, conn *pgx.Conn) (dir string, err error) {
	err = conn.QueryRow(ctx, `SELECT pg_catalog.current_setting('data_directory')`).Scan(&dir)
	return dir, err
}

// Shelf is the pieces in one Place.
type Shelf struct {
	Conn  *pgx.Conn // a superuser's
	Dir   string    // see DataDirectory
	Place Place
}

func (s Shelf) path(piece int) string { return path.Join(s.Dir, string(s.Place)+strconv.Itoa(piece)) }

func (s Shelf) size(ctx context.Context, piece int) (size int64, err error) {
	err = s.Conn.QueryRow(ctx, sizeSQL, string(s.Place)+strconv.Itoa(piece)).Scan(&size)
	return size, err
}

// Sizes gives the bytes of each piece, and 0 for one that is not there.
func (s Shelf) Sizes(ctx context.Context) (sizes [Pieces]int64, err error) {
	for i := 0; i < Pieces && err == nil; i++ {
		sizes[i], err = s.size(ctx, i)
	}
	return sizes, err
}

// Resize allocates at least size bytes for a piece, or releases it if size is 0. After an error the piece may have any size.
func (s Shelf) Resize(ctx context.Context, piece int, size int64) error {
	sql := fmt.Sprintf(emptySQL, mtm.QuoteLiteral(s.path(piece)))
	if size > 0 {
		sql = fmt.Sprintf(fillSQL, (size+block-1)/block, mtm.QuoteLiteral(s.path(piece)))
		if s.Place == InData {
			sql = spillSQL + sql
		}
	}
	return s.Conn.PgConn().Exec(ctx, sql).Close()
}

// Free measures the free space on the disk of the pieces, up to 1 GiB. It takes none of it: a WAL without room, if only for a moment, crashes PostgreSQL.
func (s Shelf) Free(ctx context.Context) (int64, error) {
	top, _, _ := strings.Cut(string(s.Place), "/")
	err := s.Conn.PgConn().Exec(ctx, fmt.Sprintf(freeSQL, top)).Close()
	if err != nil {
		return 0, err
	}
	var kib int64
	err = s.Conn.QueryRow(ctx, sizeSQL, freeFile).Scan(&kib)
	return kib << 10, err
}

// Is reports whether err is PostgreSQL's or the system's error for a full disk.
func Is(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && pg.Code == Code || errors.Is(err, syscall.ENOSPC)
}

// Release empties all pieces. SQL cannot remove their files.
func (s Shelf) Release(ctx context.Context) (err error) {
	for piece := 0; piece <= Pieces && err == nil; piece++ {
		var size int64
		if size, err = s.size(ctx, piece); size > 0 {
			err = s.Resize(ctx, piece, 0)
		}
	}
	return err
}

// ReleaseAll empties the pieces in the PostgreSQL of conn.
func ReleaseAll(ctx context.Context, conn *pgx.Conn) error {
	dir, err := DataDirectory(ctx, conn)
	if err == nil {
		err = errors.Join(Shelf{conn, dir, InData}.Release(ctx), Shelf{conn, dir, InWAL}.Release(ctx))
	}
	if err != nil {
		return fmt.Errorf("release the reserve of disk space: %w", err)
	}
	return nil
}
