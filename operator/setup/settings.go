package setup

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// requirement is a setting that PostgreSQL reads when it starts.
type requirement struct {
	name  string
	value string // what setup sets
	least int    // a number from this up is kept; 0: only value will do
}

// requirements are those of docs/setup.md.
var requirements = []requirement{
	{"wal_level", "logical", 0},
	{"max_prepared_transactions", "300", 100},
	{"max_replication_slots", "256", 32},
	{"max_active_replication_origins", "256", 32}, // from PostgreSQL 18
	{"max_connections", "300", 150},
	{walSenders, "64", 2}, // last: see planSettings
}

// walSenders is raised to its value if PostgreSQL must restart anyway. Fewer work too, but make many databases slower.
const walSenders = "max_wal_senders"

func (r requirement) metBy(value string) bool {
	if r.least == 0 {
		return strings.EqualFold(value, r.value)
	}
	n, err := strconv.ParseInt(strings.TrimSpace(value), 0, 64)
	return err == nil && n >= int64(r.least)
}

// settingSQL reads the value in effect, and the one that the next start will find.
const settingSQL = `SELECT s.setting, s.source = 'command line', CASE WHEN s.source = 'command line' THEN s.setting ELSE coalesce(
		(SELECT f.setting FROM pg_file_settings f WHERE lower(f.name) = s.name ORDER BY seqno DESC LIMIT 1), s.boot_val) END
	FROM pg_settings s WHERE s.name = $1`

// brokenSQL finds an entry that would keep PostgreSQL from starting. A changed setting that needs a restart is reported as an error too.
const brokenSQL = `SELECT concat(sourcefile || ', line ' || sourceline || ': ', error) FROM pg_file_settings f
	WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM pg_settings s WHERE lower(s.name) = lower(f.name) AND s.context = 'postmaster')
		AND error NOT LIKE '%without restarting%'
	ORDER BY seqno LIMIT 1`

// planSettings reports whether PostgreSQL must be restarted.
func (pg *postgres) planSettings(ctx context.Context) (restart bool, err error) {
	for _, r := range requirements {
		var running, next string
		var fixed bool
		err := pg.conn.QueryRow(ctx, settingSQL, r.name).Scan(&running, &fixed, &next)
		if r.name == walSenders && restart && !fixed {
			r.least, _ = strconv.Atoi(r.value)
		}
		switch {
		case errors.Is(err, pgx.ErrNoRows):
			continue
		case err != nil:
			return false, err
		case r.metBy(next):
			if !strings.EqualFold(next, r.value) {
				pg.keep("PostgreSQL: %s = %s", r.name, next)
			}
		case fixed:
			return false, refuse("PostgreSQL's command line sets %s = %s: change it there to %s", r.name, running, r.value)
		default:
			pg.addSQL(fmt.Sprintf("ALTER SYSTEM SET %s = %s", r.name, r.value), " -- was "+next)
		}
		restart = restart || !r.metBy(running)
	}
	if !restart {
		return false, nil
	}
	var broken string
	if err := pg.conn.QueryRow(ctx, brokenSQL).Scan(&broken); err == nil {
		return false, refuse("PostgreSQL needs a restart, and would not start: %s", broken)
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return false, err
	}
	return true, nil
}
