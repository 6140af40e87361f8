package indexprobe

import (
	"context"
	"slices"
)

// Pages counts the pages of an index that are wrong on the disk.
type Pages struct {
	Invalid int64 // PostgreSQL would refuse their header, or misses the first
	Blank   int64 // all zeros, which a crash can also leave
}

// pagesSQL reads the header of each page of index $1. A new page is blank on the disk until a checkpoint, so a blank one counts only before a page
// that is older than the last checkpoint. $2: the first page was written at once. The numbers are little-endian, as on all machines for which mtm is built.
const pagesSQL = `SELECT count(*) FILTER (WHERE NOT blank AND (w[6] > 7 OR w[7] > w[8] OR w[8] > w[9] OR w[9] > size OR w[9] % 8 <> 0 OR w[8] = 0) OR blank AND page = 0 AND $2 AND NOT pg_is_in_recovery())
		+ (pg_relation_size($1::int8::regclass) = 0)::int,
	count(*) FILTER (WHERE blank AND page < last_old) FROM (
	SELECT *, max(page) FILTER (WHERE NOT blank AND (w[2] * 65536.0 + w[1]) * 4294967296 + w[4] * 65536.0 + w[3] < redo) OVER () AS last_old FROM (
		SELECT page, size, header = decode(repeat('00', 24), 'hex') AS blank,
			ARRAY(SELECT get_byte(header, at) + 256 * get_byte(header, at + 1) FROM generate_series(0, length(header) - 2, 2) at) AS w
		FROM pg_relation_filepath($1::int8::regclass) path, CAST(current_setting('block_size') AS int8) size, pg_size_bytes(current_setting('segment_size')) segment,
			generate_series(0, pg_relation_size($1::int8::regclass) / size - 1) page,
			pg_read_binary_file(path || coalesce('.' || nullif(page * size / segment, 0), ''), page * size % segment, 24, true) header OFFSET 0) _mtm_pages,
		(SELECT redo_lsn - '0/0' AS redo FROM pg_control_checkpoint()) c) p`

// fillsPages are the kinds of index that leave no page blank.
var fillsPages = []string{"gin", "gist", "spgist", "brin"}

// ReadPages looks at an index that no walk reads. It finds nothing unless the session is a superuser's.
func (p *Prober) ReadPages(ctx context.Context, s Subject) (pages Pages, err error) {
	if !p.super || s.IsPartition() || s.Method == "btree" {
		return pages, nil
	}
	err = p.run(ctx, s, func() error {
		return p.conn.QueryRow(ctx, pagesSQL, int64(s.Index), s.IsToast()).Scan(&pages.Invalid, &pages.Blank)
	})
	if !slices.Contains(fillsPages, s.Method) {
		pages.Blank = 0
	}
	return pages, err
}
