package initcopy

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// This file replaces a node's replicated database by an empty one, so that the node can be initialized again from another node. That takes two steps:
// PrepareBlank creates the empty database and destroys nothing, and Discard does nothing unless PrepareBlank has run on this server.

// blank is the temporary name of the empty database that replaces a node's replicated database when the node is initialized again.
const blank = "mtm_blank"

// Locale is how a database stores and compares text.
type Locale struct {
	Encoding string
	Provider string // libc, icu or builtin
	Collate  string
	Ctype    string
	Locale   string // the locale of the providers icu and builtin
}

// Presence describes the existing database that a copy from another node would replace on this server, and what would hinder dropping it.
type Presence struct {
	SystemIdentifier string // the system identifier of the PostgreSQL server, from pg_control_system()
	Database         string
	Exists           bool // the database exists, and no DROP DATABASE of it was interrupted
	Bytes            int64
	ActiveSlots      []string // users' logical slots that are in use, and keep the database from being dropped
	OtherCopies      []string // the server's other databases that have a permanent replication slot of mtm
}

// ourSlot is the condition that a row of pg_replication_slots is mtm's.
const ourSlot = `slot_name ~ '^mtm(_.*)?$'`

// Presence inspects the target's database from a session on another database, so the target's database need not exist.
func (t *Target) Presence(ctx context.Context) (p Presence, err error) {
	p.Database = t.database
	err = t.elsewhere(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT system_identifier::text, d.oid IS NOT NULL, coalesce(pg_database_size(d.oid), 0),
				ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE datoid = d.oid AND active AND NOT `+ourSlot+` ORDER BY 1),
				ARRAY(SELECT DISTINCT database::text FROM pg_replication_slots WHERE database <> $1 AND NOT temporary AND `+ourSlot+` ORDER BY 1)
			FROM pg_control_system() LEFT JOIN pg_database d ON datname = $1 AND datconnlimit <> -2`, // -2: DROP DATABASE was interrupted
			t.database).Scan(&p.SystemIdentifier, &p.Exists, &p.Bytes, &p.ActiveSlots, &p.OtherCopies)
	})
	return p, err
}

// Visit runs f in a session on the target's database if p says that it exists, and otherwise on another database of the same server.
func (t *Target) Visit(ctx context.Context, p Presence, f func(*pgx.Conn) error) error {
	if p.Exists {
		return session(ctx, t.dsn, "", f)
	}
	return t.elsewhere(ctx, f)
}

// PrepareBlank creates the empty database that will replace this node's old database when that is discarded, in the same tablespace.
func (t *Target) PrepareBlank(ctx context.Context, l Locale) error {
	sql := l.createSQL(blank)
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		spaces, err := names(ctx, conn, "SELECT spcname::text FROM pg_database d JOIN pg_tablespace s ON s.oid = dattablespace WHERE datname = "+
			mtm.QuoteLiteral(t.database))
		if err != nil {
			return err
		}
		for _, name := range spaces {
			sql += " TABLESPACE " + ident(name)
		}
		if err := drop(ctx, conn, blank); err != nil {
			return err
		}
		return run(ctx, conn, durable, sql)
	})
}

// createSQL returns the statement that creates an empty database with the given name and the locale l.
func (l Locale) createSQL(name string) string {
	sql := fmt.Sprintf("CREATE DATABASE %s TEMPLATE template0 ENCODING %s LOCALE_PROVIDER %s LC_COLLATE %s LC_CTYPE %s", ident(name),
		mtm.QuoteLiteral(l.Encoding), mtm.QuoteLiteral(l.Provider), mtm.QuoteLiteral(l.Collate), mtm.QuoteLiteral(l.Ctype))
	switch l.Provider {
	case "icu":
		sql += " ICU_LOCALE " + mtm.QuoteLiteral(l.Locale)
	case "builtin":
		sql += " BUILTIN_LOCALE " + mtm.QuoteLiteral(l.Locale)
	}
	return sql
}

// durable makes a session's commits wait for the disk. That is needed because the caller records outside PostgreSQL that the work is done.
const durable = "SET synchronous_commit = local"

// Discard destroys this node's replicated database with its prepared transactions, its slots and mtm's replication origins, so that the node can be
// initialized again. The empty database that PrepareBlank has created takes its name. Before that, Discard calls last, which can read the old
// database when no transaction holds a lock there any more. Discard may be repeated.
func (t *Target) Discard(ctx context.Context, last func(*pgx.Conn) error) error {
	return t.DiscardAll(ctx, func(id mtm.DatabaseID, conn *pgx.Conn) error {
		if id != mtm.HomeDatabase {
			return nil
		}
		return last(conn)
	})
}

// DiscardAll drops all of this node's replicated databases, and replaces the main (home) one by the empty database that PrepareBlank has created. It
// first calls last on each, as a final chance to read it, for example to save the positions of sequences.
func (t *Target) DiscardAll(ctx context.Context, last func(mtm.DatabaseID, *pgx.Conn) error) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		ready, err := names(ctx, conn, "SELECT datname::text FROM pg_database WHERE datname = "+mtm.QuoteLiteral(blank))
		if err != nil || len(ready) == 0 {
			return err
		}
		if err := t.empty(ctx, last); err != nil {
			return err
		}
		for _, database := range []string{t.database, filling, before} {
			if err := drop(ctx, conn, database); err != nil {
				return err
			}
		}
		err = run(ctx, conn, durable, `SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname ~ '^mtm([^a-z].*)?$'`)
		if err != nil {
			return err
		}
		return t.alone(ctx, conn, blank, rename(blank, t.database))
	})
}

// empty ends the sessions and prepared transactions of the target's database, if it exists, and calls last on it. It then destroys the other
// replicated databases that the database lists.
func (t *Target) empty(ctx context.Context, last func(mtm.DatabaseID, *pgx.Conn) error) error {
	p, err := t.Presence(ctx)
	if err != nil || !p.Exists {
		return err
	}
	return t.Visit(ctx, p, func(conn *pgx.Conn) error {
		if err := vacate(ctx, conn); err != nil {
			return err
		}
		if err := last(mtm.HomeDatabase, conn); err != nil {
			return err
		}
		return t.discardOthers(ctx, conn, last)
	})
}

// vacate ends the other sessions and the prepared transactions of the session's database.
func vacate(ctx context.Context, conn *pgx.Conn) error {
	err := run(ctx, conn, "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	if err != nil {
		return err
	}
	rollbacks, err := names(ctx, conn, "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database()")
	if err != nil {
		return err
	}
	return run(ctx, conn, rollbacks...)
}
