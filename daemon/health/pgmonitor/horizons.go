package pgmonitor

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	ctl "mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/mtm"
)

// This file warns of what grows until it stops all writes: WAL that mtm's slot keeps or that is not archived, and the age of transaction IDs.

const (
	preparedWarn = 5 * time.Minute

	archiveWarn     = 5 * time.Minute
	archiveCritical = time.Hour

	// Without max_slot_wal_keep_size, the slot may keep this much, or walWarnSizes times max_wal_size if that is more.
	walWarnBytes = 2 << 30
	walWarnSizes = 4

	// Ages in transactions. PostgreSQL takes no more writes at about 2,100 million.
	vacuumWarn         = 100_000_000
	wraparoundWarn     = 1_000_000_000
	wraparoundCritical = 1_800_000_000
)

// horizonsSQL reads the prepared transactions, the slots and pg_database. With archiving, it also lists one file for each segment of WAL.
const horizonsSQL = `SELECT coalesce(p.gid, ''), coalesce(p.database::text, ''), coalesce(now() - p.prepared, '0'),
	coalesce(s.kept, 0), coalesce(s.age, 0),
	(SELECT setting::int8 << 20 FROM pg_settings WHERE name = 'max_slot_wal_keep_size'), pg_size_bytes(current_setting('max_wal_size')),
	d.datname::text, d.age,
	coalesce((SELECT now() - min(modification) FROM pg_ls_archive_statusdir() WHERE current_setting('archive_mode') <> 'off' AND name LIKE '%.ready'), '0')
FROM (SELECT datname, greatest(age(datfrozenxid), mxid_age(datminmxid)) AS age FROM pg_database ORDER BY 2 DESC LIMIT 1) d
CROSS JOIN (SELECT max(pg_current_wal_lsn() - restart_lsn)::int8 AS kept, max(age(catalog_xmin)) AS age FROM pg_replication_slots
	WHERE slot_type = 'logical' AND NOT ` + mtm.UsersSlot + `) s
LEFT JOIN (SELECT gid, database, prepared FROM pg_prepared_xacts ORDER BY prepared LIMIT 1) p ON true`

// horizons is what horizonsSQL reads.
type horizons struct {
	Prepared, PreparedIn string // the oldest prepared transaction
	PreparedFor          time.Duration
	Kept, SlotAge        int64 // bytes of WAL, and transactions
	KeepLimit, WALSize   int64 // bytes; the limit is negative if there is none
	Database             string
	DatabaseAge          int64
	UnarchivedFor        time.Duration // how long the oldest complete segment of WAL has waited for the archiver
}

const (
	heldHint  = "End the oldest open or prepared transaction on any node; see pg_stat_activity and pg_prepared_xacts. " + neverHint
	neverHint = "Never end a transaction named mtm-... by hand: the cluster ends it when a majority of the nodes is connected."
)

// preparedHint says how the oldest prepared transaction ends.
func (h horizons) preparedHint() string {
	if _, own := mtm.ParseGID(h.Prepared); own {
		return neverHint
	}
	return fmt.Sprintf("Find it in pg_prepared_xacts at the gateway, and end it there with COMMIT PREPARED or ROLLBACK PREPARED. "+
		"On a direct connection its name is %q.", h.Prepared)
}

func (h horizons) warnings() (all []overview.Warning) {
	add := func(critical bool, kind overview.WarningKind, message, hint string) {
		w := kind.New(message, hint)
		if critical {
			w.Severity = overview.Critical
		}
		all = append(all, w)
	}
	if h.PreparedFor >= preparedWarn {
		add(false, kindOldPrepared,
			fmt.Sprintf("a transaction has been prepared for %s in database %q, and holds back WAL and vacuum", overview.Span(h.PreparedFor), h.PreparedIn),
			h.preparedHint())
	}
	kept := "its replication slot keeps " + ctl.Size(h.Kept) + " of WAL"
	switch {
	case h.KeepLimit >= 0 && h.Kept > h.KeepLimit/2:
		add(h.Kept > h.KeepLimit/10*9, kindWALHeld,
			kept+"; beyond max_slot_wal_keep_size, "+ctl.Size(h.KeepLimit)+", the slot is lost and writes stop", heldHint)
	case h.Kept > max(walWarnBytes, walWarnSizes*h.WALSize):
		add(false, kindWALHeld, kept, heldHint)
	}
	if h.UnarchivedFor >= archiveWarn {
		add(h.UnarchivedFor >= archiveCritical, kindArchiveBehind,
			fmt.Sprintf("its WAL has not been archived for %s; backups lack the commits since then, and the disk fills", overview.Span(h.UnarchivedFor)),
			"PostgreSQL's log on this node says why archive_command fails.")
	}
	if h.SlotAge > vacuumWarn {
		add(false, kindVacuumHeld, fmt.Sprintf("its replication slot holds back the vacuum of catalogs by %d million transactions", h.SlotAge/1e6), heldHint)
	}
	if h.DatabaseAge > wraparoundWarn {
		add(h.DatabaseAge > wraparoundCritical, kindWraparound,
			fmt.Sprintf("database %q is %d million transactions old; PostgreSQL stops writes at 2100 million", h.Database, h.DatabaseAge/1e6),
			heldHint+" Then run VACUUM in that database on this node.")
	}
	return all
}

func (mon *Monitor) lookAtHorizons(ctx context.Context, conn *pgx.Conn) error {
	rows, _ := conn.Query(ctx, horizonsSQL) // CollectOneRow returns the error
	h, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[horizons])
	if err == nil {
		mon.advisor.horizons.Store(new(h.warnings()))
	}
	return err
}

// Horizons lists what will stop writes unless an operator acts.
func (mon *Monitor) Horizons() []overview.Warning {
	if all := mon.advisor.horizons.Load(); all != nil {
		return *all
	}
	return nil
}
