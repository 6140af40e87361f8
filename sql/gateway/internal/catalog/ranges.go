package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/sql/statement"
)

// Parse trees, sources and dependencies are expensive to read, and DDL changes few of them. So they are kept by ranges of OIDs, and only
// those ranges are read again whose catalog rows have other versions.

// rangeBits is how many bits of an OID differ within a range. digestsSQL has it too.
const rangeBits = 6

// maxReads bounds the queries for scattered changes. Beyond it, all between them is read too.
const maxReads = 16

// digestsSQL sums up, for each range, the rows that usersSQL and edgesSQL read for it. A part's dependencies change only with its own row.
const digestsSQL = partsSQL + `SELECT id::int8 >> 6, bit_xor(digest) FROM (
		SELECT owner, hash_array_extended(ARRAY[version], id::int8) FROM part
		UNION ALL SELECT oid, hashnameextended(relname, oid::int8) FROM pg_class WHERE reltype >= 16384
		UNION ALL SELECT id, hash_array_extended(ARRAY[concat(kind, used_kind, used, ' ', name)], id::int8) FROM (SELECT DISTINCT *,
			CASE kind WHEN 't' THEN (SELECT typname FROM pg_type WHERE oid = id) END AS name FROM link) l
	) row (id, digest) GROUP BY 1 ORDER BY 1`

// oidRange is what the catalog says of the objects in one range. It is never changed once it is shared.
type oidRange struct {
	digest    int64
	functions []function
	edges     []edgeRow // those that begin here
}

// function is a functionRow whose source was read.
type function struct {
	functionRow
	code statement.Code
}

// ranges is the whole catalog, by OID without its rangeBits.
type ranges map[uint32]oidRange

// span is a run of ranges.
type span struct{ first, last uint32 }

// renewed is old with the changes of the catalog. All its queries must have one snapshot.
func (old ranges) renewed(ctx context.Context, conn *pgx.Conn, builtins []function) (ranges, error) {
	digests, err := collect[struct {
		Range  uint32
		Digest int64
	}](ctx, conn, digestsSQL)
	if err != nil {
		return nil, err
	}
	fresh, changed := make(ranges, len(digests)), []span{}
	for i, d := range digests {
		if r, known := old[d.Range]; known && r.digest == d.Digest {
			fresh[d.Range] = r
			continue
		}
		fresh[d.Range] = oidRange{digest: d.Digest}
		if n := len(changed); n == maxReads || n > 0 && changed[n-1].last == digests[i-1].Range {
			changed[n-1].last = d.Range
		} else {
			changed = append(changed, span{d.Range, d.Range})
		}
	}
	for _, s := range changed {
		if err := fresh.read(ctx, conn, s, builtins); err != nil {
			return nil, err
		}
	}
	return fresh, nil
}

// read replaces the content of the ranges in s.
func (all ranges) read(ctx context.Context, conn *pgx.Conn, s span, builtins []function) error {
	from, to := s.first<<rangeBits, (s.last+1)<<rangeBits-1
	functions, err := readFunctions(ctx, conn, usersSQL, from, to)
	if err != nil {
		return err
	}
	oids := make([]uint32, len(builtins))
	for i, f := range builtins {
		oids[i] = f.OID
	}
	edges, err := collect[edgeRow](ctx, conn, edgesSQL, oids, from, to)
	if err != nil {
		return err
	}
	for at, r := range all {
		if s.first <= at && at <= s.last {
			all[at] = oidRange{digest: r.digest}
		}
	}
	for _, f := range functions {
		r := all[f.OID>>rangeBits]
		r.functions = append(r.functions, f)
		all[f.OID>>rangeBits] = r
	}
	for _, e := range edges {
		r := all[e.OID>>rangeBits]
		r.edges = append(r.edges, e)
		all[e.OID>>rangeBits] = r
	}
	return nil
}

func readFunctions(ctx context.Context, conn *pgx.Conn, query string, from, to uint32) ([]function, error) {
	rows, err := collect[functionRow](ctx, conn, query, from, to)
	functions := make([]function, len(rows))
	for i, row := range rows {
		functions[i] = function{row, row.Read(row.Source)}
		functions[i].Source = ""
	}
	slices.SortFunc(functions, func(a, b function) int { return cmp.Compare(a.OID, b.OID) })
	return functions, err
}

// content lists all, in an order that is the same for the same catalog.
func (all ranges) content() (functions []function, edges []edgeRow) {
	for _, at := range slices.Sorted(maps.Keys(all)) {
		functions, edges = append(functions, all[at].functions...), append(edges, all[at].edges...)
	}
	return functions, edges
}
