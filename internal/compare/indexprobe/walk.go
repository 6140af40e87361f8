package indexprobe

import (
	"context"
	"strconv"
	"strings"

	"mtm/internal/compare/printed"
	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// A walk reads entries of a B-tree in their order, and looks at the rows to which they lead. An entry that leads to a row with another key
// makes that row appear twice, or outside the span that was asked for. An entry that leads to no row shows only in an index-only scan, if
// the visibility map vouches for its page.

// Span chooses entries by the text of their first key. The zero value is all.
type Span struct {
	After, Through *string // nil: no bound
	Nulls          bool    // those whose first key is NULL, which no bound includes
}

// CanWalk reports whether Prober.Walk works for it.
func (s Subject) CanWalk() bool { return len(s.Order) > 0 }

// inOrder leaves the planner only an index that has the subject's order.
var inOrder = Settings{"enable_sort": "off", "enable_incremental_sort": "off"}

// Walk checks the entries of a span. A walk over all entries first compares their number with that of the rows.
func (p *Prober) Walk(ctx context.Context, s Subject, span Span, settings Settings) (Faults, error) {
	if settings = settings.with(inOrder); span == (Span{}) {
		if f, err := decodeFaults(p.read(ctx, s, settings, Subject.countSQL)); err != nil || !f.None() {
			return f, err
		}
	}
	return decodeFaults(p.read(ctx, s, settings, func(s Subject) printed.Text { return s.walkSQL(span) }))
}

// Ahead gives the first key of the nth entry after a key; nil if there are fewer.
func (p *Prober) Ahead(ctx context.Context, s Subject, after *string, n int64, settings Settings) (key *string, err error) {
	text, err := p.read(ctx, s, settings.with(inOrder), func(s Subject) printed.Text {
		span := s.within(Span{After: after})
		return printed.Format("SELECT coalesce((SELECT to_json(concat(k))::text FROM (SELECT COALESCE(%s) AS k, %s AS fits %s) _mtm_entries "+
			"WHERE fits AND num_nulls(k) = 0 OFFSET %s LIMIT 1), 'null')", s.Keys[0], span, s.entries(span), printed.Plain(strconv.FormatInt(n-1, 10)))
	})
	if err == nil {
		err = anybytes.Unmarshal([]byte(text), &key)
	}
	return key, err
}

// within is the condition that a row belongs to the index, and to the span.
func (s Subject) within(span Span) printed.Text {
	key, all := s.Keys[0], []printed.Text{printed.Format("(%s)", s.Condition)}
	if span.Nulls {
		all = append(all, printed.Format("%s IS NULL", key))
	}
	for i, bound := range []*string{span.After, span.Through} {
		if bound != nil { // CASE gives the constant the key's type
			all = append(all, printed.Format("%[1]s%[2]s %[3]s CASE WHEN false THEN %[1]s ELSE %[4]s END",
				key, printed.Plain(s.Collations[0]), printed.Plain(s.Bounds[i]), printed.Plain(mtm.QuoteLiteral(*bound))))
		}
	}
	return printed.Format("(%s)", printed.Join(all, " AND "))
}

// entries is the end of a query that reads the index.
func (s Subject) entries(condition printed.Text) printed.Text {
	order := make([]printed.Text, len(s.Keys))
	for i, key := range s.Keys {
		order[i] = printed.Format("%s%s", key, printed.Plain(s.Collations[i]+s.Order[i]))
	}
	return printed.Format("FROM %s WHERE %s ORDER BY %s OFFSET 0", s.source(), condition, printed.Join(order, ", "))
}

// hash is that of the columns which an index-only scan takes from the index.
func (s Subject) hash() printed.Text {
	return printed.Plain(`hashtext(ROW(` + strings.Join(s.Stored, ", ") + `)::text COLLATE "C")`)
}

// countSQL leaves the evidence as it is. A scan that visits the table marks the entries that lead to no row, and no later scan shows them.
func (s Subject) countSQL() printed.Text {
	return printed.Format(`SELECT json_build_object('Lost', greatest(-surplus, 0), 'Stray', greatest(surplus, 0))::text
		FROM (SELECT (SELECT count(hash) FROM (SELECT %s AS hash %s) _mtm_entries) - (SELECT count(*) %s) OFFSET 0) c (surplus)`,
		s.hash(), s.entries(s.within(Span{})), Rows{}.from(s.source(), s.Condition))
}

// walkSQL makes the index-only scan first, for that reason.
const walkSQL = `SELECT (WITH indexed AS MATERIALIZED (SELECT count(*) AS n, sum(hash) AS digest FROM (SELECT %[1]s AS hash %[2]s) _mtm_entries),
	reached AS MATERIALIZED (SELECT place, count(*) AS n, sum(hash) AS digest, bool_and(fits) AS fits
		FROM (SELECT ctid AS place, %[1]s AS hash, coalesce(%[3]s, false) AS fits %[2]s) _mtm_entries WHERE (SELECT n FROM indexed) >= 0 GROUP BY 1),
	total AS (SELECT coalesce(sum(n), 0) AS n, sum(digest) AS digest, count(*) FILTER (WHERE fits) AS sound FROM reached)
	SELECT json_build_object('At', nullif(ARRAY(SELECT place FROM reached WHERE n > 1 OR NOT fits LIMIT 50)::text, '{}'),
		'Stray', greatest(total.n - sound, abs(indexed.n - total.n), (indexed.digest <> total.digest)::int))::text FROM indexed, total)`

func (s Subject) walkSQL(span Span) printed.Text {
	return printed.Format(walkSQL, s.hash(), s.entries(s.within(span)), s.within(span))
}
