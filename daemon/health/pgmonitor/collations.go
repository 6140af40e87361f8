package pgmonitor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/localpg"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgpool"
)

// An index is sorted by the collations that its server had when it was built. Under another version of the operating system's library it
// may not find its rows. So the node stays out of the cluster until an operator has rebuilt the indexes, or has accepted the new version.
//
// Only a collation that mtmd has seen with its recorded version can stop the node. Any other gets a warning: a client can create a collation
// with a wrong version, and all nodes of a cluster may have had one since long before this check.

const (
	soundKey = "collations-sound"

	collationsEvery = 30 * time.Second // in the home
	othersEvery     = time.Hour        // in the other databases, which are opened for it
	// collationsLimit bounds a look, which must not keep the node from ending a prepared transaction that locks a database.
	collationsLimit = 2 * time.Second
)

// collationsSQL lists the collations in use that have a version.
const collationsSQL = `SELECT concat(d.oid, '/', id), CASE WHEN recorded <> actual THEN format('%s of database "%s" from %s to %s', name, datname, recorded, actual) ELSE '' END
	FROM pg_database d, LATERAL (SELECT 0::oid, 'the default collation', datcollversion, pg_database_collation_actual_version(d.oid)
		UNION ALL SELECT oid, 'collation ' || oid::regcollation, collversion, pg_collation_actual_version(oid) FROM pg_collation
		WHERE ` + pgconf.CollationInUse + `
	) c (id, name, recorded, actual) WHERE datname = current_database() AND recorded IS NOT NULL ORDER BY 1`

// collation is a row of collationsSQL.
type collation struct {
	ID     string
	Change string // empty: its version is the recorded one
}

const collationsHint = "On a direct connection, run REINDEX DATABASE, and then ALTER DATABASE ... REFRESH COLLATION VERSION or ALTER COLLATION ... REFRESH VERSION. " +
	`See "Upgrade the operating system" in the manual.`

// MisorderedError keeps the node out of the cluster.
type MisorderedError struct{ changes []string }

func (e *MisorderedError) Error() string {
	return "its indexes may not find their rows, because the operating system has changed " + strings.Join(e.changes[:min(len(e.changes), 5)], ", ")
}

// Hint is the way out.
func (*MisorderedError) Hint() string { return collationsHint }

// collations is what the last looks have found.
type collations struct {
	looking            sync.Mutex
	looked, lookedElse time.Time
	others             []collation // of the databases beside the home

	found atomic.Pointer[collationChanges]
}

type collationChanges struct{ stopping, warning []string }

// misordered says why the node must not serve; nil: it may.
func (mon *Monitor) misordered() error {
	if found := mon.collations.found.Load(); found != nil && len(found.stopping) > 0 {
		return &MisorderedError{found.stopping}
	}
	return nil
}

// Collations warns of the changes that do not stop the node.
func (mon *Monitor) Collations() []overview.Warning {
	found := mon.collations.found.Load()
	if found == nil || len(found.warning) == 0 {
		return nil
	}
	return []overview.Warning{causeCollation.New((&MisorderedError{found.warning}).Error(), collationsHint)}
}

// lookAtCollations is the advisor's look. A server takes a new library only when it starts, but it may read new locales at any time.
func (mon *Monitor) lookAtCollations(ctx context.Context, home *pgx.Conn) error {
	return mon.checkCollations(ctx, home, mon.misordered() != nil)
}

// meetCollations looks at a server that may just have started. If that fails, the advisor repeats it.
func (mon *Monitor) meetCollations(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, collationsLimit)
	defer cancel()
	if home, err := mon.cfg.Connect(ctx, pgpool.Collations); err == nil {
		defer localpg.CloseNow(home)
		_ = mon.checkCollations(ctx, home, true)
	}
}

// checkCollations looks at the databases whose turn it is, or with now at all.
func (mon *Monitor) checkCollations(ctx context.Context, home *pgx.Conn, now bool) error {
	c := &mon.collations
	c.looking.Lock()
	defer c.looking.Unlock()
	if now {
		c.looked, c.lookedElse = time.Time{}, time.Time{}
	}
	if time.Since(c.looked) < collationsEvery {
		return nil
	}
	own, err := readCollations(ctx, home)
	if err != nil {
		return err
	}
	if time.Since(c.lookedElse) >= othersEvery || slices.ContainsFunc(c.others, func(x collation) bool { return x.Change != "" }) {
		var others []collation
		if others, err = mon.collationsElsewhere(ctx); err == nil {
			c.others, c.lookedElse = others, time.Now()
		}
	}
	if err == nil {
		c.looked = time.Now()
	}
	return errors.Join(err, mon.noteCollations(append(own, c.others...), err == nil))
}

func readCollations(ctx context.Context, conn *pgx.Conn) ([]collation, error) {
	rows, _ := conn.Query(ctx, collationsSQL) // CollectRows returns the error
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[collation])
	if err != nil {
		return nil, fmt.Errorf("compare the versions of collations: %w", err)
	}
	return all, nil
}

func (mon *Monitor) collationsElsewhere(ctx context.Context) (all []collation, err error) {
	others, err := mon.cfg.Replicated(ctx)
	for _, d := range others {
		conn, err := mon.cfg.ConnectTo(d.ID)(ctx, pgpool.Collations)
		var own []collation
		if err == nil {
			own, err = readCollations(ctx, conn)
			localpg.CloseNow(conn)
		}
		if err != nil {
			return nil, fmt.Errorf("database %q: %w", d.Name, err)
		}
		all = append(all, own...)
	}
	return all, err
}

// noteCollations judges the changes, and keeps in the journal which collations were ever sound. complete: all databases were seen.
func (mon *Monitor) noteCollations(all []collation, complete bool) error {
	stored, err := mon.cfg.Journal.Get(soundKey)
	if err != nil {
		return err
	}
	before := strings.Fields(string(stored))
	var sound []string
	var found collationChanges
	for _, c := range all {
		switch {
		case c.Change == "":
			sound = append(sound, c.ID)
		case slices.Contains(before, c.ID):
			sound, found.stopping = append(sound, c.ID), append(found.stopping, c.Change)
		default:
			found.warning = append(found.warning, c.Change)
		}
	}
	if mon.collations.found.Store(&found); !complete || slices.Equal(sound, before) {
		return nil
	}
	return mon.cfg.Journal.Put(soundKey, []byte(strings.Join(sound, " ")))
}
