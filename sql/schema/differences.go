package schema

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/sql/obstacle"
)

// This file is about what an existing database does otherwise once it is replicated.

var differencesSQL = `SELECT
	ARRAY(SELECT DISTINCT database::text FROM pg_replication_slots WHERE slot_name ~ '^mtm(_.*)?$' AND NOT temporary
		AND database <> ALL (ARRAY[current_database(), 'mtm_filling', 'mtm_before']) ORDER BY 1),
	ARRAY(SELECT o.oid::regclass::text FROM pg_class o WHERE o.relkind = 'S' AND ` + userRelation + ` ORDER BY 1 LIMIT $1),
	ARRAY(SELECT o.oid::regprocedure::text FROM pg_proc o WHERE o.oid >= 16384 AND o.prokind = 'p' AND o.pronamespace::regnamespace::text <> 'mtm'
		AND o.prosrc ~* E'\\m(commit|rollback)\\M' ORDER BY 1 LIMIT $1)`

func (f *Facts) readDifferences(ctx context.Context, tx pgx.Tx) (err error) {
	if f.OIDDependent, err = OIDDependent(ctx, tx.Conn()); err != nil {
		return err
	}
	found, err := obstacle.Read(ctx, tx, true)
	if err != nil {
		return err
	}
	f.addObstacles(found)
	return tx.QueryRow(ctx, differencesSQL, listLimit).Scan(&f.OtherClusters, &f.Sequences, &f.Committing)
}

func (f *Facts) readIDs(ctx context.Context, conn *pgx.Conn) error {
	found, err := obstacle.ReadIDs(ctx, conn, false)
	f.addObstacles(found)
	return err
}

func (f *Facts) addObstacles(found []obstacle.Object) {
	fields := map[obstacle.Kind]*[]string{
		obstacle.UnloggedTable: &f.Unlogged, obstacle.Subscription: &f.Subscriptions, obstacle.DirectWriter: &f.GuardOff,
		obstacle.Tablespace: &f.Tablespaces, obstacle.ReplicationSlot: &f.OtherSlots, obstacle.InvalidIndex: &f.InvalidIndexes,
	}
	for _, field := range fields {
		*field = append([]string{}, *field...) // a list in JSON, also if empty
	}
	if f.Obstacles == nil {
		f.Obstacles = map[string][]string{}
	}
	for _, o := range found {
		add := func(names []string) []string { return append(names, o.Name)[:min(len(names)+1, listLimit)] }
		if field := fields[o.Kind]; field != nil {
			*field = add(*field)
		} else if o.Kind != obstacle.PreloadedLibrary { // Settings has those
			f.Obstacles[string(o.Kind)] = add(f.Obstacles[string(o.Kind)])
		}
	}
}

// Differences are the failed checks of CheckFacts that tell what the database will do otherwise in a cluster.
func Differences(f Facts) []CheckResult {
	c := &checker{f: f}
	c.differences()
	return slices.DeleteFunc(c.out, func(r CheckResult) bool { return r.OK })
}

// CheckBeside gives the checks that a database fails which is to be replicated beside its home. Those of the server are the home's.
func CheckBeside(f Facts) []CheckResult {
	c := &checker{f: f}
	c.name()
	c.fatal("no_prepared_transactions", len(f.Prepared) == 0, "prepared transactions: "+list(f.Prepared), "For each: COMMIT PREPARED '…'; or ROLLBACK PREPARED '…';")
	c.databaseDifferences()
	c.earlier()
	return slices.DeleteFunc(c.out, func(r CheckResult) bool { return r.OK })
}

// ListNames shows the first few of names.
func ListNames(names []string) string { return list(names) }

// none warns of what was found.
func (c *checker) none(name, what string, found []string, fix string) {
	detail := ""
	if len(found) > 0 {
		detail = what + ": " + list(found)
	}
	c.warn(name, len(found) == 0, detail, fix)
}

func (c *checker) databaseDifferences() {
	c.fatal("valid_indexes", len(c.f.InvalidIndexes) == 0, "invalid indexes: "+cmp.Or(list(c.f.InvalidIndexes), "none"),
		"Other nodes would not get them. For each: DROP INDEX …; or REINDEX INDEX …;")
	c.warn("keys", len(c.f.Keyless) == 0, list(c.f.Keyless),
		"Tables without a primary key are replicated by whole rows, which is slow for UPDATE and DELETE. For each: ALTER TABLE … ADD PRIMARY KEY (…);")
	c.warn("unlogged_tables", len(c.f.Unlogged) == 0, list(c.f.Unlogged),
		"With many writers these become logged, and are replicated. With one writer their rows stay on the leader, and vanish when it changes.")
	c.warn("subscriptions", len(c.f.Subscriptions) == 0, list(c.f.Subscriptions),
		"A subscription's writes bypass the gateway and are not replicated. DROP SUBSCRIPTION …;")
	c.warn("read_only_guard", len(c.f.GuardOff) == 0, list(c.f.GuardOff),
		"These roles can make unreplicated writes on a direct connection. For each: ALTER ROLE … RESET default_transaction_read_only;")
	c.none("sequences", "with many writers these will step by 16", c.f.Sequences,
		"If the application relies on dense ids, use one writer (--route leader). mtmctl advise finds other reasons for that.")
	c.none("oid_dependent", "these depend on OIDs, which differ between nodes", c.f.OIDDependent, OIDDependentFix)
	c.none("procedures", "COMMIT and ROLLBACK will fail in", c.f.Committing, "Let the client end each transaction, and call the procedure for each step.")
	c.none("tablespaces", "a node that is added keeps all in its default tablespace, and lacks", c.f.Tablespaces, "Give its data directory room for that.")
	for _, kind := range slices.Sorted(maps.Keys(c.f.Obstacles)) {
		if a := obstacle.Kind(kind).Advice(); a.Cause != "" {
			c.warn(strings.ReplaceAll(kind, "-", "_"), false, list(c.f.Obstacles[kind]), a.Cause+" "+a.Remedy)
		}
	}
}

func (c *checker) differences() {
	c.databaseDifferences()
	c.none("other_slots", "these replication slots stay on this node", c.f.OtherSlots, "Their standbys and subscribers stop while it is down.")
	libraries := c.f.Settings["shared_preload_libraries"]
	c.warn("preloaded_libraries", libraries == "", "shared_preload_libraries = "+libraries,
		"Load the same on each node. A background worker, such as pg_cron's, must write through a gateway.")
	isolation := c.f.Settings["default_transaction_isolation"]
	c.warn("serializable", isolation != "serializable", "default_transaction_isolation = "+isolation,
		"Between nodes, SERIALIZABLE is checked by table, so expect more 40001, or use one writer (--route leader).")
}
