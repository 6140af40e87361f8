package schema

import (
	"context"
	_ "embed"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

//go:embed settings.sql
var settingsSQL string

// Setting names a row of mtm.cluster_settings.
type Setting string

// The settings of a cluster.
const (
	SettingClusterLocks Setting = "cluster_locks" // on or off; default off
	SettingLeader       Setting = "leader"        // the node that serves sessions with mtm.route = leader; default none

	SettingRoute        Setting = "route"         // a Route; default local
	SettingSequenceMode Setting = "sequence_mode" // of new sequences while the route is local; default step
	SettingXIDRange     Setting = "xid_range"     // an XIDRange; default none

	SettingLocalDatabases Setting = "local_databases" // a JSON array of the databases that stay on their node on purpose
	SettingAllDatabases   Setting = "all_databases"   // on: CREATE DATABASE makes a replicated one; default off
)

// Settings are the rows of mtm.cluster_settings.
type Settings map[Setting]string

// ClusterLocks reports whether advisory locks, row locks and SERIALIZABLE hold across nodes.
func (s Settings) ClusterLocks() bool { return s[SettingClusterLocks] == "on" }

// Leader is the node that was last made the leader; 0: none. It may have left the cluster since.
func (s Settings) Leader() mtm.NodeID {
	id, err := strconv.Atoi(s[SettingLeader])
	if err != nil || id < 1 || id > mtm.MaxNodes {
		return 0
	}
	return mtm.NodeID(id)
}

// AllDatabases reports whether new databases are replicated.
func (s Settings) AllDatabases() bool { return s[SettingAllDatabases] == "on" }

// LocalDatabases are those that the operator has excluded from replication.
func (s Settings) LocalDatabases() (names []string) {
	_ = anybytes.Unmarshal([]byte(s[SettingLocalDatabases]), &names) // none without the setting
	return names
}

// ReadSettings reads this node's copy. The result is nil, and otherwise never, if the schema is too old to have the table.
func ReadSettings(ctx context.Context, conn *pgx.Conn) (s Settings, err error) {
	var exists bool
	err = conn.QueryRow(ctx, `SELECT pg_catalog.to_regprocedure('mtm.apply_setting(text)') IS NOT NULL`).Scan(&exists)
	if err == nil && exists {
		err = conn.QueryRow(ctx, `SELECT coalesce(pg_catalog.json_object_agg(name, value), '{}') FROM mtm.cluster_settings`).Scan(&s)
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster's settings: %w", err)
	}
	return s, nil
}

// ChangeSetting gives a setting a new value in tx, which must commit on all nodes. It reports false, and changes nothing, if the setting
// no longer has the value that it has in seen.
func ChangeSetting(ctx context.Context, tx pgx.Tx, seen Settings, name Setting, value string) (changed bool, err error) {
	var old *string
	if v, ok := seen[name]; ok {
		old = &v
	}
	err = tx.QueryRow(ctx, `SELECT mtm.change_setting($1, $2, $3)`, string(name), old, value).Scan(&changed)
	return changed, err
}

// initialSettings are those of a new cluster.
func initialSettings(p Params) Settings {
	lowest := p.Nodes[0].ID
	for _, n := range p.Nodes {
		lowest = min(lowest, n.ID)
	}
	return Settings{SettingClusterLocks: "on", SettingLeader: strconv.Itoa(int(lowest)), SettingSequenceMode: "ascending", SettingRoute: p.Route.String()}
}

// writeSettings stores them on this node only.
func writeSettings(ctx context.Context, tx pgx.Tx, s Settings) error {
	for name, value := range s {
		if _, err := tx.Exec(ctx, `SELECT mtm.apply_setting($1)`, string(name)+"="+value); err != nil {
			return fmt.Errorf("store the setting %s: %w", name, err)
		}
	}
	return nil
}
