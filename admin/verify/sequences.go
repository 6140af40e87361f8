package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/contract/seqcolumn"
	"mtm/internal/mtm"
)

// A sequence that is behind its column may be the application's doing, by ids of its own, and is then only worth a warning. It is damage if the
// column alone is a unique key, and either another node has given the value that this one is behind, or the sequence is in use and its very next
// value is taken.

// counter is an integer column that a sequence fills, on one node.
type counter struct {
	Sequence, Table, Column string // quoted
	Values                  string // a query of all columns that the sequence fills
	Step, Min, Max          int64
	Unique                  bool
	Follows                 bool // it is beyond what other nodes have committed; else only beyond the values that it can give itself
}

// countersSQL takes an expression for the mode of sequence s.
const countersSQL = `WITH used (sequence, rel, name) AS (
	SELECT sequence_id, table_id, column_name FROM pg_sequence JOIN ` + seqcolumn.Links + ` ON sequence_id = seqrelid WHERE plain AND link <> 'owner'
)
SELECT DISTINCT seqrelid::regclass::text, c.oid::regclass::text, quote_ident(attname),
	(SELECT string_agg(DISTINCT format('SELECT %%I::int8 FROM %%s', u.name, coalesce(pg_partition_root(u.rel), u.rel::regclass)), ' UNION ALL ') FROM used u WHERE u.sequence = seqrelid),
	seqincrement, seqmin + (seqincrement < 0)::int, seqmax - (seqincrement > 0)::int, -- a row with the last value is a sentinel
	EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisunique AND indnkeyatts = 1 AND attnum = indkey[0]),
	seqcache = 1 AND coalesce(%s IN ('ascending', 'dense'), false)
FROM used JOIN pg_sequence s ON seqrelid = sequence, LATERAL (SELECT rel UNION SELECT relid FROM pg_partition_tree(rel)) leaf (id), pg_class c, pg_attribute
WHERE c.oid = leaf.id AND (attrelid, attname) = (c.oid, name) AND relkind = 'r' AND relpersistence = 'p' AND relnamespace IS DISTINCT FROM to_regnamespace('mtm')
	AND NOT seqcycle AND atttypid IN (SELECT oid FROM pg_type WHERE ARRAY[oid, typbasetype] && '{int2,int4,int8}'::regtype[]::oid[]) AND pg_relation_size(c.oid) > 0
	AND %[1]s IS NOT NULL`

func (v *verifier) counters(ctx context.Context, i int) (map[string]counter, error) {
	local, err := v.localTables(ctx, i)
	if err != nil {
		return nil, err
	}
	var known bool
	if err := v.conns[i].QueryRow(ctx, `SELECT coalesce(has_table_privilege(to_regclass('mtm.sequences'), 'SELECT'), false)`).Scan(&known); err != nil {
		return nil, err
	}
	mode := "'unknown'"
	if known {
		mode = "(SELECT nullif(mode, 'off') FROM mtm.sequences WHERE seqid = s.seqrelid)"
	}
	rows, _ := v.conns[i].Query(ctx, fmt.Sprintf(countersSQL, mode))
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[counter])
	all := map[string]counter{}
	for _, c := range list {
		if !local[c.Table] {
			all[fmt.Sprintf("%s of %s.%s", c.Sequence, c.Table, c.Column)] = c
		}
	}
	return all, err
}

func (c counter) extreme() string {
	if c.Step < 0 {
		return "min"
	}
	return "max"
}

// standing is how a node's sequence stands to the column.
type standing struct {
	behind   string // by how much; empty: it is not
	collides bool   // it is in use, and a row has its next value
	gave     bool   // the column's furthest value is one of its own, and it has passed that
}

// standingOf reads the sequence before and after the rows, so that values which are drawn meanwhile do not count against it.
func (v *verifier) standingOf(ctx context.Context, i int, c counter) (s standing, err error) {
	position := fmt.Sprintf("(SELECT last_value::numeric + is_called::int * seqincrement, is_called, seqincrement, seqmin, seqmax FROM %s, pg_sequence "+
		"WHERE seqrelid = %s::regclass) p (next, called, step, low, high)", c.Sequence, mtm.QuoteLiteral(c.Sequence))
	var before string
	if err := v.conns[i].QueryRow(ctx, "SELECT next::text FROM "+position).Scan(&before); err != nil {
		return s, err
	}
	rows, err := v.query(ctx, i, table{Name: c.Table}, []string{"int8", "int8", "bool"}, fmt.Sprintf(
		"SELECT %[1]s(v), %[1]s(v) FILTER (WHERE mod(v - (%[2]s)::numeric, %[3]d) = 0), bool_or(v = %[2]s) FROM (SELECT t.%[4]s::int8 FROM t) r (v) WHERE v BETWEEN %[5]d AND %[6]d",
		c.extreme(), before, c.Step, c.Column, c.Min, c.Max))
	if err != nil {
		return s, err
	}
	column, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[struct {
		Furthest, Own *int64
		Taken         *bool
	}])
	if err != nil {
		return s, err
	}
	limit := column.Own
	if c.Follows {
		limit = column.Furthest
	}
	err = v.conns[i].QueryRow(ctx, `SELECT CASE WHEN ($1::int8 - next) * step >= 0 AND next BETWEEN low AND high
				THEN format('its next value is %s, but the column has %s', next, $1::int8) ELSE '' END,
			(called AND $2::bool AND next::text = $3) IS TRUE, (called AND $1::int8 = $4::int8 AND ($1::int8 - next) * step < 0) IS TRUE FROM `+position,
		limit, column.Taken, before, column.Own).Scan(&s.behind, &s.collides, &s.gave)
	return s, err
}

// sequences looks for those that are behind their columns.
func (v *verifier) sequences(ctx context.Context) error {
	each, names, err := listOnEach(v, func(i int) (map[string]counter, error) { return v.counters(ctx, i) })
	// A node may move its sequence a moment after it has committed the row, so damage must last for Settle.
	var end time.Time
	for last := false; err == nil && len(names) > 0; last = time.Now().After(end) {
		names = slices.DeleteFunc(names, func(name string) bool {
			f, failed := v.sequenceFinding(ctx, name, pick(each, name))
			switch {
			case failed != nil:
				err = v.tolerate(ctx, name, failed)
			case f.Warning || last:
				v.report(f)
			default:
				return false
			}
			return true
		})
		if end.IsZero() {
			end = time.Now().Add(v.Settle)
		}
		if len(names) > 0 {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(lastPause):
			}
		}
	}
	return err
}

func (v *verifier) sequenceFinding(ctx context.Context, name string, counters []counter) (Finding, error) {
	all := make([]standing, len(counters))
	err := v.withRights(ctx, func() error {
		return v.each(func(i int) (err error) {
			if counters[i].Sequence != "" {
				all[i], err = v.standingOf(ctx, i, counters[i])
			}
			return err
		})
	})
	f := Finding{Kind: SequenceBehind, Name: name, Warning: true}
	given := slices.ContainsFunc(all, func(s standing) bool { return s.gave })
	for i, s := range all {
		if f.On = append(f.On, s.behind); s.behind == "" {
			continue
		}
		c := counters[i]
		f.Repair = fmt.Sprintf("Through one gateway, while nobody inserts: SELECT setval(%s, %s(v)) FROM (%s) ids (v) WHERE v BETWEEN %d AND %d;",
			mtm.QuoteLiteral(c.Sequence), c.extreme(), c.Values, c.Min, c.Max)
		if c.Unique && (s.collides || c.Follows && given) {
			f.Warning = false
		}
	}
	return f, err
}
