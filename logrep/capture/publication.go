package capture

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// PostgreSQL leaves out, without an error, the changes that were made while mtm's publication was altered. So a stream delivers a transaction only
// if the publication has been intact since before the transaction began. That follows from two facts, which each stream establishes anew:
//
//   - The publication is intact when the stream starts.
//   - The WAL has no change of it from the slot's restart_lsn, which precedes all transactions that the slot has yet to deliver, up to that
//     start and up to the transaction's end.
//
// Any such change is a loss, even one that was undone.

var errPublication = errors.New("mtm's publication was dropped or altered")

// watchPublication checks that the publication is intact, and has the WAL reader look for changes of it. Without Config.SlotLost nobody would
// replace the slot, so nothing is checked.
func (s *captureStream) watchPublication(ctx context.Context) error {
	if s.cfg.SlotLost == nil {
		return nil
	}
	if err := publicationIntact(ctx, s.lists, s.cfg.Publication); err != nil {
		return err
	}
	rows, err := postgres.Query(ctx, s.lists, "SELECT pg_current_wal_insert_lsn()")
	if err != nil {
		return err
	}
	if s.intactAt, err = postgres.ParseLSN(rows[0][0]); err != nil {
		return err
	}
	return s.log.WatchPublication(ctx, slotName(s.cfg.Publication), s.since)
}

// readWholeTo is readWALTo for a transaction that ends at end, and is about to be delivered. If the transaction is older than the stream, it reads
// on past the stream's start: the publication may have been restored between the two. The caller holds logMu.
func (s *captureStream) readWholeTo(ctx context.Context, end mtm.LSN) (err error) {
	if end < s.intactAt {
		if end, err = flushedWAL(ctx, s.lists); err != nil {
			return err
		}
		s.intactAt = 0
	}
	return s.readWALTo(ctx, end)
}

// missesPublication reports whether a stream failed for the lack of its publication.
func missesPublication(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && (pg.Routine == "LoadPublications" || pg.Code == codeUndefined && strings.Contains(strings.ToLower(pg.Routine), "publication"))
}

// publicationSQL returns whether publication $1 covers all tables, and whether it covers all kinds of change. It returns no row if $1 is
// missing.
const publicationSQL = "SELECT puballtables::text, (pubinsert AND pubupdate AND pubdelete AND pubtruncate AND NOT pubviaroot)::text " +
	"FROM pg_catalog.pg_publication WHERE pubname = $1"

// publicationRepair returns the SQL that restores mtm's publication, or "" if the publication is intact.
func publicationRepair(ctx context.Context, conn *pgconn.PgConn, publication string) (string, error) {
	name := slotName(publication)
	rows, err := postgres.Query(ctx, conn, publicationSQL, name)
	if err != nil {
		return "", fmt.Errorf("read publication %q: %w", name, err)
	}
	options := "publish = 'insert, update, delete, truncate', publish_via_partition_root = false"
	if postgres.ServerVersion(conn) >= 18 {
		options += ", publish_generated_columns = stored"
	}
	create := fmt.Sprintf(`CREATE PUBLICATION "%s" FOR ALL TABLES WITH (%s)`, name, options)
	switch {
	case len(rows) == 0:
		return create, nil
	case string(rows[0][0]) != "true":
		return fmt.Sprintf(`DROP PUBLICATION "%s"; %s`, name, create), nil
	case string(rows[0][1]) != "true":
		return fmt.Sprintf(`ALTER PUBLICATION "%s" SET (%s)`, name, options), nil
	}
	return "", nil
}

// publicationIntact returns errPublication if the publication is missing or altered.
func publicationIntact(ctx context.Context, conn *pgconn.PgConn, publication string) error {
	repair, err := publicationRepair(ctx, conn, publication)
	if repair != "" {
		return errPublication
	}
	return err
}

// CheckPublication calls Config.SlotLost if the publication of conn's database, which must be c's, is missing or altered. It finds that sooner than
// a stream that rests or lags; no transaction depends on it. It returns only errors of conn.
func (c *Capture) CheckPublication(ctx context.Context, conn *pgconn.PgConn) error {
	slot := c.losses.current()
	err := publicationIntact(ctx, conn, c.cfg.Publication)
	if errors.Is(err, errPublication) {
		c.reportLoss(slot, err)
		return nil
	}
	return err
}

// repairPublication restores the publication of conn's database, which must be c's, if it is missing or altered.
func (c *Capture) repairPublication(ctx context.Context, conn *pgconn.PgConn) error {
	repair, err := publicationRepair(ctx, conn, c.cfg.Publication)
	if err != nil || repair == "" {
		return err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT current_database()")
	if err != nil {
		return err
	}
	database := string(rows[0][0])
	if err := postgres.Run(ctx, conn, repair); err != nil {
		return fmt.Errorf("%w in database %q, and cannot be repaired: %w", errPublication, database, err)
	}
	c.cfg.Log.Warn("the publication was repaired", "database", database, "by", repair)
	return nil
}
