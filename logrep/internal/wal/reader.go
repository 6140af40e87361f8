package wal

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

const (
	fetchBytes   = 1 << 20
	fetchTimeout = 30 * time.Second
	// slackBytes is how far a reader may lag behind in the WAL. Reading that much delays a commit by a fraction of a millisecond.
	slackBytes = 128 << 10
	// slackTime is how long the WAL reader may lag behind, which saves queries while no commit needs it. The limit ensures that the operator is soon
	// alerted to a change of a large object that has bypassed mtm, which only this reader can detect.
	slackTime = time.Second
)

const (
	startSQL = `SELECT restart_lsn, datoid, c.wal_block_size, c.bytes_per_wal_segment, confirmed_flush_lsn, ` + historySQL + `
		FROM pg_replication_slots, pg_control_init() c WHERE slot_name = $1 AND restart_lsn IS NOT NULL`

	// fetchSQL returns up to $3 flushed bytes of WAL from position $1, which is offset $2 in its segment. It names the file of position $1 + 1,
	// because PostgreSQL's versions disagree on pg_walfile_name at the very start of a segment. $4 replaces the current timeline in the file's
	// name. The query also returns the filenodes of the two catalogs of large objects, which VACUUM FULL changes.
	fetchSQL = `SELECT CASE WHEN flushed > $1::pg_lsn THEN
		pg_read_binary_file('pg_wal/' || overlay(pg_walfile_name($1 + 1) PLACING $4::text FROM 1), $2::int8, least(flushed - $1, $3::int8)::int8) END,
		pg_relation_filenode('pg_largeobject'), pg_relation_filenode('pg_largeobject_metadata') FROM pg_current_wal_flush_lsn() flushed`
)

// Reader reads the WAL, and tracks the open transactions of one database. It is not safe for concurrent use, and is unusable after an error.
type Reader struct {
	conn     *pgconn.PgConn
	progress func()
	decoder  decoder
	history  history
	tracker  *tracker
	read     time.Time // when the last piece of WAL was fetched
}

// fetchStatement is the name under which fetchSQL is prepared.
const fetchStatement = "mtm_wal"

// Prepare prepares the statement that a Reader needs on conn, a superuser's session with an empty search_path. Call it once for each session.
func Prepare(ctx context.Context, conn *pgconn.PgConn) error {
	_, err := conn.Prepare(ctx, fetchStatement, fetchSQL, nil)
	return err
}

// NewReader returns a Reader that starts at the restart_lsn of a logical slot. Prepare must have been called on conn, which may run other
// queries between the reader's calls. progress is called after each piece of WAL that is fetched.
func NewReader(ctx context.Context, conn *pgconn.PgConn, slot string, progress func()) (*Reader, error) {
	version, known := formats[postgres.ServerVersion(conn)]
	if !known {
		return nil, fmt.Errorf("%w: PostgreSQL %d is not supported", ErrFormat, postgres.ServerVersion(conn))
	}
	rows, err := postgres.Query(ctx, conn, startSQL, slot)
	if err != nil {
		return nil, fmt.Errorf("find the start of slot %q: %w", slot, err)
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("slot %q is missing, or keeps no WAL", slot)
	}
	r := &Reader{conn: conn, progress: progress, decoder: decoder{layout: layout{magic: version.magic}}}
	if r.decoder.at, err = postgres.ParseLSN(rows[0][0]); err != nil {
		return nil, err
	}
	var numbers [3]uint64
	for i := range numbers {
		if numbers[i], err = strconv.ParseUint(string(rows[0][i+1]), 10, 32); err != nil {
			return nil, fmt.Errorf("find the start of slot %q: %w", slot, err)
		}
	}
	r.tracker, r.decoder.pageSize, r.decoder.segmentSize = newTracker(uint32(numbers[0]), version), mtm.LSN(numbers[1]), mtm.LSN(numbers[2])
	file, err := hex.DecodeString(string(rows[0][5]))
	if err != nil {
		return nil, err
	}
	if r.history, err = parseHistory(string(file)); err != nil {
		return nil, err
	}
	r.tracker.known, err = postgres.ParseLSN(rows[0][4])
	return r, err
}

// Behind reports whether the reader should catch up with lsn although no caller needs its results: it lags by over slackBytes or slackTime, or
// PostgreSQL could remove the reader's current segment once the slot has passed lsn.
func (r *Reader) Behind(lsn mtm.LSN) bool {
	at, segment := r.decoder.at, r.decoder.segmentSize
	return lsn > at && (lsn-at > slackBytes || lsn/segment != at/segment || time.Since(r.read) > slackTime)
}

// CatchUp reads the WAL at least up to lsn, which must be flushed. It may read further.
func (r *Reader) CatchUp(ctx context.Context, lsn mtm.LSN) error {
	return r.catchUp(ctx, r.conn, lsn, r.progress)
}

// CatchUpOn is like CatchUp, but uses conn and reports no progress. Prepare must have been called on conn. Losing conn does not harm the reader.
func (r *Reader) CatchUpOn(ctx context.Context, conn *pgconn.PgConn, lsn mtm.LSN) error {
	return r.catchUp(ctx, conn, lsn, func() {})
}

func (r *Reader) catchUp(ctx context.Context, conn *pgconn.PgConn, lsn mtm.LSN, progress func()) error {
	for r.decoder.at < lsn {
		from := r.decoder.at
		if err := r.fetch(ctx, conn); err != nil {
			return fmt.Errorf("read the write-ahead log at %v: %w", from, err)
		}
		if r.decoder.at == from {
			return fmt.Errorf("read the write-ahead log at %v: it ends before %v", from, lsn)
		}
		r.read = time.Now()
		progress()
	}
	return nil
}

// fetch reads and decodes one piece of WAL, which ends at the flush position or at a multiple of fetchBytes. No segment is smaller than
// fetchBytes, so a piece lies within one file.
func (r *Reader) fetch(ctx context.Context, conn *pgconn.PgConn) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	at, inBinary := uint64(r.decoder.at), []int16{1}
	number := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	params := [][]byte{number(at), number(at % uint64(r.decoder.segmentSize)), number(fetchBytes - at%fetchBytes), r.history.prefix(r.decoder.at, r.decoder.segmentSize)}
	result := conn.ExecPrepared(ctx, fetchStatement, params, inBinary, inBinary)
	var malformed error
	if result.NextRow() {
		r.tracker.pages, r.tracker.objects = binary.BigEndian.Uint32(result.Values()[1]), binary.BigEndian.Uint32(result.Values()[2])
		malformed = r.decoder.feed(result.Values()[0], r.tracker.add)
	}
	if _, err := result.Close(); err != nil {
		return err
	}
	return malformed
}

// Transaction returns what the top-level transaction xid has done as far as the WAL was read, or nil if it had committed or rolled back by then.
// CatchUp modifies the returned value.
func (r *Reader) Transaction(xid uint32) *Transaction { return r.tracker.open[xid] }
