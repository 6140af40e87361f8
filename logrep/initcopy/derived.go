package initcopy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/indexprobe"
	"mtm/internal/mtm"
)

// What PostgreSQL computes from a row may depend on session settings such as TimeZone. So a node that copies a database computes as little as it can:
// generated values are copied, and a row stays in its partition. An expression index has to be built, so settings are tried on the source node until
// lookups in its index return the table's rows, and the build uses those.

// Index holds the settings under which the copy builds an index that has expressions.
type Index struct {
	Name     string
	Settings map[string]string
	// Doubtful is true if lookups in the source node's index could not be shown to find its rows under Settings. An index expression may depend on
	// session settings such as TimeZone, so the rebuilt index may then have other entries than the original.
	Doubtful bool
}

// An index expression may depend on session settings such as TimeZone. Candidate settings are tested by looking up the first fitRows rows of the
// table in the existing index. fitPatience bounds the time for all indexes together.
const (
	fitRows     = 50000
	fitPatience = 10 * time.Second
)

// readIndexes finds, for each expression index of the source database, the session settings (such as TimeZone) under which lookups in it find its
// rows, so that the copy can build it under the same ones. It opens its own session, to start from the server's defaults, and needs no snapshot.
func (s *Source) readIndexes(ctx context.Context) ([]Index, error) {
	conn, err := connectWith(ctx, s.dsn, "", nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	prober, err := indexprobe.New(ctx, conn)
	if err != nil {
		return nil, err
	}
	subjects, err := prober.Subjects(ctx, "")
	if err != nil {
		return nil, err
	}
	subjects = slices.DeleteFunc(subjects, func(x indexprobe.Subject) bool { return x.IsPartition() || !x.Computed })
	usual := map[uint32][]indexprobe.Settings{}
	for _, x := range subjects {
		if usual[x.Owner] == nil {
			if usual[x.Owner], err = prober.Usual(ctx, x); err != nil {
				return nil, err
			}
		}
	}
	return fitAll(ctx, prober, subjects, usual), ctx.Err()
}

// fitAll finds, for each expression index, session settings (such as TimeZone) under which lookups in it find its rows; the copy builds it under
// those. It first tries the database's usual settings on all indexes, because searching for others may use up the time limit, fitPatience. Settings
// that a search finds are tried on the remaining indexes too.
func fitAll(ctx context.Context, prober *indexprobe.Prober, subjects []indexprobe.Subject, usual map[uint32][]indexprobe.Settings) []Index {
	ctx, cancel := context.WithTimeout(ctx, fitPatience)
	defer cancel()
	all := make([]Index, len(subjects))
	var found []indexprobe.Settings
	for _, search := range []bool{false, true} {
		for i, x := range subjects {
			if search && (!all[i].Doubtful || ctx.Err() != nil) {
				continue
			}
			settings, fits := usual[x.Owner][0], true
			if x.CanProbe() {
				settings, fits = prober.Fit(ctx, x, indexprobe.Rows{First: fitRows}, slices.Concat(usual[x.Owner], found), search)
			}
			if search && fits && !slices.ContainsFunc(found, func(s indexprobe.Settings) bool { return maps.Equal(s, settings) }) {
				found = append(found, settings)
			}
			all[i] = Index{Name: x.Name, Settings: settings, Doubtful: !fits || prober.Blind(ctx, x, settings) != ""}
		}
	}
	return all
}

// analyze runs ANALYZE on the copy. ANALYZE computes index expressions, which may fail without the application's settings. A table for which
// that happens gets no statistics.
func analyze(ctx context.Context, conn *pgx.Conn, d Description) error {
	err := run(ctx, conn, usualPath, "ANALYZE")
	if err == nil || conn.IsClosed() {
		return err
	}
	for _, p := range d.Pieces {
		if p.First {
			_ = run(ctx, conn, "ANALYZE "+p.Table)
		}
	}
	return run(ctx, conn, resetSQL)
}

// indexSettings maps the fully quoted name of each expression index to the statements that set the session settings, such as TimeZone, under which it
// must be built to match the source's. A locale that this server lacks is left out: few indexes depend on one, and no client could use it here.
func (d *Description) indexSettings(ctx context.Context, conn *pgx.Conn) map[string]string {
	all := map[string]string{}
	for _, x := range d.Indexes {
		settings := indexprobe.Settings(maps.Clone(x.Settings))
		maps.DeleteFunc(settings, func(name, value string) bool {
			return strings.HasPrefix(name, "lc_") && run(ctx, conn, indexprobe.Settings{name: value}.SQL()) != nil
		})
		all[canonical(x.Name)] = settings.SQL()
	}
	return all
}

// index returns the canonical name of the index or constraint that the dump entry creates, or "" if it creates neither.
func (o object) index() string {
	if at := o.find("INDEX"); o.has(0, "CREATE") && at > 0 && o.has(at+2, "ON") {
		return ident(o.name(at+3), o.name(at+1))
	}
	if o.has(0, "ALTER", "TABLE", "ONLY") && o.has(6, "ADD", "CONSTRAINT") {
		return ident(o.name(3), o.name(8))
	}
	return ""
}

// rebuildEarly rebuilds, with their proper settings, the indexes that may have existed before their rows were loaded: those of materialized
// views and of extensions' tables.
func (t *Target) rebuildEarly(ctx context.Context, conn *pgx.Conn, d Description) error {
	early, err := names(ctx, conn, `SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class c ON c.oid = indrelid
		WHERE relkind = 'm' OR EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))`)
	if err != nil {
		return err
	}
	settings := d.indexSettings(ctx, conn)
	for _, name := range early {
		if set := settings[canonical(name)]; set != "" {
			if err := t.create(ctx, conn, object{lexed: lex("REINDEX INDEX " + name), settings: set}, nil); err != nil {
				return fmt.Errorf("index %s: %w", name, err)
			}
		}
	}
	return nil
}

// valuesSQL finds the tables that have stored generated columns, or columns of regclass and similar types. It returns the generated columns, and a
// select list for copying the rows. A regclass value whose object was dropped prints as a number, which may be another object's OID in the copy. So
// the select list sets the number's highest bit, as mtm does when it replicates such a value, to make it name no object.
const valuesSQL = `WITH RECURSIVE naming (type, depth) AS (
	SELECT oid, 0 FROM pg_type WHERE typname BETWEEN 'regclass' AND 'regtype' AND oid < 10000
	UNION SELECT t.oid, depth + (type <> typbasetype)::int FROM pg_type t JOIN naming ON type IN (typbasetype, typelem)
)
SELECT attrelid::regclass::text, coalesce(string_agg(quote_ident(attname), ', ' ORDER BY attnum) FILTER (WHERE attgenerated = 's'), ''),
	CASE WHEN count(type) = 0 THEN '' ELSE string_agg(CASE depth WHEN 0 THEN format(one, attname)
		WHEN 1 THEN format('CASE WHEN array_ndims(%1$I) = 1 AND array_lower(%1$I, 1) = 1 THEN ARRAY(SELECT %2$s FROM unnest(%1$I) e)::text ELSE %1$I::text END',
			attname, format(one, 'e'))
		ELSE quote_ident(attname) END, ', ' ORDER BY attgenerated, attnum) END
FROM pg_attribute LEFT JOIN naming ON type = atttypid,
	(VALUES ('CASE WHEN %1$I::text = %1$I::oid::text AND %1$I::oid::int8 >= 16384 THEN (%1$I::oid::int8 | 2147483648)::text ELSE %1$I::text END')) f (one)
WHERE attrelid >= 16384 AND attnum > 0 AND NOT attisdropped AND attgenerated IN ('', 's') GROUP BY attrelid HAVING count(type) > 0 OR bool_or(attgenerated = 's')`

// readValues records, for each part of a table that is to be copied (d.Pieces), its stored generated columns, and a select list if it has regclass or
// similar columns. That list keeps the OID of a dropped object from naming another object in the copy. It must run after readTables.
func readValues(ctx context.Context, conn *pgx.Conn, d *Description) error {
	special := map[string]Piece{}
	err := each(ctx, conn, valuesSQL, func(rows pgx.Rows) error {
		var p Piece
		err := rows.Scan(&p.Table, &p.Generated, &p.Values)
		special[p.Table] = p
		return err
	})
	for i, p := range d.Pieces {
		d.Pieces[i].Generated, d.Pieces[i].Values = special[p.Table].Generated, special[p.Table].Values
	}
	return err
}

// values returns the select list with which the source node reads the rows of p, a part of a table to copy: the column names, or expressions where
// values need conversion.
func (p Piece) values() string { return cmp.Or(p.Values, p.allColumns()) }

// allColumns returns the list of the columns whose values are copied: the ordinary columns, and then the stored generated ones.
func (p Piece) allColumns() string {
	if p.Columns == "" || p.Generated == "" {
		return p.Columns + p.Generated
	}
	return p.Columns + ", " + p.Generated
}

// waiveDerivedSQL returns SQL that lets COPY store rows exactly as the source node has them. It turns generated columns into plain ones, so that they
// accept the source's values, and partitions whose key has an expression into plain tables, so that their bounds are not checked. Bounds stay checked
// if any definition may depend on OIDs, because a row might then belong in another partition here.
func waiveDerivedSQL(d Description) string {
	var tables []string
	for _, p := range d.Pieces {
		if p.First && p.Generated != "" {
			tables = append(tables, mtm.QuoteLiteral(p.Table))
		}
	}
	return `CREATE TABLE ` + copying + `.generated AS SELECT attrelid AS rel, attnum AS num FROM pg_attribute
		WHERE attgenerated = 's' AND attrelid = ANY (ARRAY[` + strings.Join(tables, ", ") + `]::regclass[]);
	CREATE TABLE ` + copying + `.partitions AS SELECT c.oid AS rel FROM pg_class c WHERE relispartition AND relkind = 'r'
		AND ` + strconv.FormatBool(d.FreeOfOIDs) + ` AND EXISTS (
			SELECT FROM pg_partition_ancestors(c.oid) JOIN pg_partitioned_table ON partrelid = relid WHERE partexprs IS NOT NULL);
	UPDATE pg_attribute SET attgenerated = '' FROM ` + copying + `.generated WHERE (attrelid, attnum) = (rel, num);
	UPDATE pg_class SET relispartition = false FROM ` + copying + `.partitions WHERE oid = rel`
}

// restoreDerivedSQL runs after the rows of another node's database are loaded. It makes the generated columns and partitions, which were turned into
// plain columns and tables for the load, what they were. It does nothing if an older mtmd began the load, which has recorded none.
const restoreDerivedSQL = `DO $$ BEGIN
	IF to_regclass('` + copying + `.generated') IS NOT NULL THEN
		UPDATE pg_attribute SET attgenerated = 's' FROM ` + copying + `.generated WHERE (attrelid, attnum) = (rel, num);
		UPDATE pg_class SET relispartition = true FROM ` + copying + `.partitions WHERE oid = rel;
	END IF;
END $$`
