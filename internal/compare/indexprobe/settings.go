package indexprobe

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/printed"
	"mtm/internal/mtm"
)

// Settings are values by the names of settings, in lower case. None of them changes how a definition that PostgreSQL has printed is read.
type Settings map[string]string

// printing spells constants so that they are read back the same under any settings.
var printing = Settings{"datestyle": "ISO", "intervalstyle": "postgres", "extra_float_digits": "3"}

// SQL sets them until the transaction ends.
func (s Settings) SQL() string {
	var sql strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(&sql, "SELECT pg_catalog.set_config(%s, %s, true);", mtm.QuoteLiteral(name), mtm.QuoteLiteral(s[name]))
	}
	return sql.String()
}

func (s Settings) with(other Settings) Settings {
	both := Settings{}
	maps.Copy(both, s)
	maps.Copy(both, other)
	return both
}

// usualSQL gives the settings with which sessions begin: first those of role $1, then this one's, then those of each role that has some of its own.
const usualSQL = `WITH own AS (
	SELECT lower(name) AS name, reset_val AS value FROM pg_settings WHERE name IN ('TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits',
		'bytea_output', 'xmlbinary', 'default_text_search_config', 'timezone_abbreviations', 'lc_numeric', 'lc_time')
), stored AS (
	SELECT setrole, setdatabase, name, substr(c, strpos(c, '=') + 1) AS value FROM pg_db_role_setting, unnest(setconfig) c, lower(split_part(c, '=', 1)) name
	WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND (name IN (SELECT o.name FROM own o)
		OR strpos(name, '.') > 0 AND NOT starts_with(name, 'mtm.') AND name NOT IN (SELECT lower(s.name) FROM pg_settings s))
)
SELECT (SELECT jsonb_object_agg(name, value) FROM own)
	|| coalesce((SELECT jsonb_object_agg(name, value ORDER BY setrole, setdatabase) FROM stored WHERE setrole IN (0, role)), '{}')
FROM (SELECT $1::int8::oid UNION SELECT 0 UNION SELECT setrole FROM stored) r (role) GROUP BY 1 ORDER BY bool_or(role = $1::int8::oid) DESC, min(role) LIMIT 100`

// Usual gives the different settings with which sessions of the database begin, at most 100. Those of the table's owner come first.
func (p *Prober) Usual(ctx context.Context, s Subject) ([]Settings, error) {
	rows, _ := p.conn.Query(ctx, usualSQL, int64(s.Owner))
	all, err := pgx.CollectRows(rows, pgx.RowTo[Settings])
	if err != nil {
		return nil, fmt.Errorf("read the settings of sessions: %w", err)
	}
	return all, nil
}

// extremes differ in each setting. Their time zones are more than a day apart.
var extremes = []Settings{
	{
		"timezone": "<+1417>-14:17", "datestyle": "German, DMY", "intervalstyle": "iso_8601", "extra_float_digits": "-15", "bytea_output": "escape",
		"xmlbinary": "hex", "default_text_search_config": "pg_catalog.simple", "quote_all_identifiers": "on",
	},
	{
		"timezone": "<-12>12", "datestyle": "ISO, MDY", "intervalstyle": "postgres", "extra_float_digits": "1", "bytea_output": "hex",
		"xmlbinary": "base64", "default_text_search_config": "pg_catalog.english",
	},
}

// DependsOnSettings reports whether what the subject computes for these rows may change with the settings. If that cannot be tried, it may.
func (p *Prober) DependsOnSettings(ctx context.Context, s Subject, rows Rows, usual Settings) bool {
	if !s.Computed {
		return false
	}
	values := func(s Subject) printed.Text { return s.valuesSQL(rows) }
	first, err := p.read(ctx, s, usual, values)
	return err != nil || len(p.ownSettings(ctx, s)) > 0 || slices.ContainsFunc(extremes, func(extreme Settings) bool {
		other, err := p.read(ctx, s, usual.with(extreme), values)
		return err != nil || other != first
	})
}

// ownSettings are those of the application that the table's functions may read, as far as mtm knows.
func (p *Prober) ownSettings(ctx context.Context, s Subject) (names []string) {
	const query = `SELECT ARRAY(SELECT name FROM unnest(mtm.derived_with($1::text::regclass)) name WHERE strpos(name, '.') > 0)`
	if !p.reader.Lends() || p.conn.QueryRow(ctx, query, s.Table).Scan(&names) != nil { // an older schema cannot tell
		return nil
	}
	return names
}

// Blind says why no probe under these settings can vouch for a subject that may depend on others; else it is empty.
func (p *Prober) Blind(ctx context.Context, s Subject, settings Settings) string {
	if !s.Computed {
		return ""
	}
	for _, name := range p.ownSettings(ctx, s) {
		if _, known := settings[name]; !known {
			return "it may read " + name + ", for which the table's owner has no default"
		}
	}
	if !s.CanProbe() && p.DependsOnSettings(ctx, s, Rows{First: 1000}, settings) {
		return "it depends on settings, and cannot be asked for a key"
	}
	return ""
}

// variationsSQL gives what a client may have set for its session. One time zone for each pair of offsets comes before the others.
const variationsSQL = `SELECT jsonb_build_object(name, value) FROM (
	SELECT 0, name, unnest(list) FROM (VALUES ('timezone', ARRAY['UTC']), ('bytea_output', '{hex,escape}'), ('extra_float_digits', '{0,1}'),
		('intervalstyle', '{postgres,iso_8601,sql_standard,postgres_verbose}'), ('default_text_search_config', '{pg_catalog.simple,pg_catalog.english}'),
		('datestyle', '{"ISO, MDY","ISO, DMY","ISO, YMD","SQL, MDY","SQL, DMY","German, DMY","Postgres, MDY","Postgres, DMY"}')) v (name, list)
	UNION ALL SELECT row_number() OVER (PARTITION BY utc_offset, (now() - interval '6 months') AT TIME ZONE name ORDER BY name), 'timezone', name
	FROM pg_timezone_names WHERE strpos(name, '/') > 0 AND split_part(name, '/', 1) NOT IN ('posix', 'right')
) q (rank, name, value) ORDER BY rank, name DESC, value`

// Fit gives settings under which an index finds all these rows. It tries usual, and with search also the first of those with one setting changed.
// If none fits before ctx ends, it gives that first, and false.
func (p *Prober) Fit(ctx context.Context, s Subject, rows Rows, usual []Settings, search bool) (Settings, bool) {
	var missed Rows // by the last settings; they refute most others at little cost
	fits := func(settings Settings) bool {
		if missed.At != "" {
			if f, err := p.Probe(ctx, s, missed, settings); err != nil || !f.None() {
				return false
			}
		}
		f, err := p.Probe(ctx, s, rows, settings)
		missed.At = f.At
		return err == nil && f.None()
	}
	if i := slices.IndexFunc(usual, fits); i >= 0 {
		return usual[i], true
	}
	if !search || missed.At == "" || !p.DependsOnSettings(ctx, s, missed, usual[0]) {
		return usual[0], false
	}
	found, _ := p.conn.Query(ctx, variationsSQL)
	variations, _ := pgx.CollectRows(found, pgx.RowTo[Settings]) // without them nothing fits
	for _, one := range variations {
		if settings := usual[0].with(one); fits(settings) {
			return settings, true
		}
	}
	return usual[0], false
}
