package capture

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// A slot that is gone or cannot be read, and a publication that is gone or altered, are repaired in one way: capture reports it
// (Config.SlotLost), the node stops serving and aborts what was not captured, and Renew makes a new slot. A new publication needs a
// new slot too: PostgreSQL decodes each change by the catalog as it was when the change was made.

// slotHealth records the signs that the current replication slot must be replaced.
type slotHealth struct {
	// failures counts the replication streams in a row that have failed at one WAL position, outside any transaction. At a limit, the slot is
	// replaced.
	failures int
	// at is the WAL position at which the latest replication streams have failed. Repeated failures at one position show that the slot is unreadable.
	at          mtm.LSN
	unpublished bool // the publication was found missing or altered, so it must be repaired and the replication slot replaced
}

// failuresUnreadable is how many streams must fail at the same WAL position before the slot is replaced.
const failuresUnreadable = 2

var (
	errPublication = errors.New("mtm's publication was dropped or altered")
	errUnreadable  = mtm.Conflict("The replication slot of this node cannot be read, and is being replaced.")
)

// noteFailure counts the failures of the replication stream at one WAL position; after failuresUnreadable of them, the slot is replaced. It ignores
// transient causes, such as a lock timeout, a cancellation or a shutdown.
func (c *Capture) noteFailure(err error) {
	code := postgres.SQLState(err)
	passes := code == "" || code == codeLockTimeout || strings.HasPrefix(code, "57") || strings.HasPrefix(code, "40")
	if passes && !errors.Is(err, errSilent) && !errors.Is(err, wal.ErrFormat) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := max(c.idle, c.delivered); at != c.health.at {
		c.health.failures, c.health.at = 0, at
	}
	c.health.failures++
}

// unreadable reports whether the replication slot exists but has to be replaced, because streams keep failing at the same WAL position, or because
// the publication was dropped or altered.
func (c *Capture) unreadable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	stuck := c.health.failures >= failuresUnreadable && c.health.at == max(c.idle, c.delivered)
	return c.from == 0 && (stuck || c.health.unpublished)
}

// refusesConnection reports whether err means that PostgreSQL is up but rejects the connection: no walsender is free, or pg_hba.conf forbids it.
func refusesConnection(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	code := postgres.SQLState(err)
	return connecting && code != "" && code != codeLockTimeout && !strings.HasPrefix(code, "57")
}

// missesPublication reports whether a stream failed for the lack of its publication.
func missesPublication(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && (pg.Routine == "LoadPublications" || pg.Code == codeUndefined && strings.Contains(strings.ToLower(pg.Routine), "publication"))
}

// publicationFailed records that the publication is missing or altered, which gets it repaired and the slot replaced. It returns errPublication with
// the given cause.
func (c *Capture) publicationFailed(cause error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.health.unpublished = true
	return fmt.Errorf("%w: %w", errPublication, cause)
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

// CheckPublication calls Config.SlotLost if the publication was dropped or altered, since PostgreSQL then leaves out changes without an error.
// It also does so if the slot is unreadable. Call it about once a second. It returns only errors of conn.
func (c *Capture) CheckPublication(ctx context.Context, conn *pgconn.PgConn) error {
	repair, err := publicationRepair(ctx, conn, c.cfg.Publication)
	if err != nil || c.cfg.SlotLost == nil {
		return err
	}
	if repair != "" {
		c.cfg.SlotLost(c.publicationFailed(errors.New("if it was altered, transactions of the last second may lack changes on the other nodes: run mtmctl verify")))
	} else if c.unreadable() {
		c.cfg.SlotLost(errUnreadable)
	}
	return nil
}

// clearForSlot prepares for the creation of a slot in place of a lost one. It repairs the publication, and has this node's prepared transactions
// rolled back if they were not decoded yet. Without the old slot they can never be replicated, and PostgreSQL creates no slot before they have ended.
func (c *Capture) clearForSlot(ctx context.Context, conn *pgconn.PgConn) error {
	repair, err := publicationRepair(ctx, conn, c.cfg.Publication)
	if err != nil {
		return err
	}
	if repair != "" {
		if err := postgres.Run(ctx, conn, repair); err != nil {
			return fmt.Errorf("%w, and cannot be repaired: %w", errPublication, err)
		}
		c.cfg.Log.Warn("the publication was repaired", "by", repair)
	}
	own, err := c.ownPrepared(ctx, conn)
	for _, gid := range own {
		c.mu.Lock()
		_, delivered := c.recent[gid]
		// The slot is lost, so a transaction that was not decoded yet must be aborted. Refused does that, and takes a WAL position to acknowledge
		// afterwards. Pass one that is already acknowledged, so that no slot advances.
		acked := max(c.acked, 1)
		c.mu.Unlock()
		if !delivered {
			c.sink.Refused(gid, acked, errUnreadable)
		}
	}
	return err
}
