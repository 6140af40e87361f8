// Package rowdigest is how rows are compared between nodes. Each row is hashed by its text, and falls into a bucket by the hash of its key.
// A bucket's digest is the number of its rows and the sum of their hashes, which does not depend on any order. Only the buckets whose
// digests differ need to be read, and a Merge goes through their rows on all nodes at once.
//
// Digests travel between nodes of different releases, so the values of these expressions must never change. All their names are
// qualified: they mean the same under any search_path. The caller fixes the settings by which values are printed.
package rowdigest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Text is an SQL expression of type text, in the "C" collation so that its hash depends on its bytes only.
type Text string

// TextOf is the text of a row of these SQL expressions.
func TextOf(columns ...string) Text {
	return Text("(ROW(" + strings.Join(columns, ", ") + `)::pg_catalog.text COLLATE pg_catalog."C")`)
}

// Hash is the expression of t's hash, an int8.
func (t Text) Hash() string { return t.seeded(0) }

func (t Text) seeded(seed int) string {
	return fmt.Sprintf("pg_catalog.hashtextextended(%s, %d)", t, seed)
}

// Rows describes the rows of a table or a query. Nodes can compare digests only if their descriptions are equal.
type Rows struct {
	Row     Text
	Key     Text // empty: the whole row
	Buckets int  // a power of two
	Wide    bool // a digest has the sum of a second hash too
}

// KeyHash is the expression of the hash by which a row falls into its bucket.
func (r Rows) KeyHash() string {
	if r.Key == "" {
		return r.Row.Hash()
	}
	return r.Key.Hash()
}

func (r Rows) bucket() string {
	return fmt.Sprintf("(%s OPERATOR(pg_catalog.&) %d::pg_catalog.int8)::pg_catalog.int4", r.KeyHash(), r.Buckets-1)
}

// In is the condition that a row is in one of these buckets.
func (r Rows) In(buckets ...int32) string {
	list := make([]string, len(buckets))
	for i, b := range buckets {
		list[i] = strconv.Itoa(int(b))
	}
	return r.bucket() + " OPERATOR(pg_catalog.=) ANY ('{" + strings.Join(list, ",") + "}'::pg_catalog.int4[])"
}

// Digests is the select list of the digests, for a query that ends with GROUP BY 1: the bucket (int4), the number of its rows (int8),
// and each sum (text).
func (r Rows) Digests() string {
	sum := func(seed int) string { return ", pg_catalog.sum(" + r.Row.seeded(seed) + ")::pg_catalog.text" }
	list := r.bucket() + ", pg_catalog.count(*)" + sum(0)
	if r.Wide {
		list += sum(1)
	}
	return list
}

// Summary is a query for the digests of a FROM item that is called t, in the form in which nodes send them: the columns bucket and digest.
func (r Rows) Summary(from string) string {
	return "SELECT bucket, pg_catalog.concat(n, ' ', sum) AS digest FROM (SELECT " + r.Digests() + " FROM " + from + " GROUP BY 1) d (bucket, n, sum)"
}

// Differing lists, ascending, the buckets whose digests are not the same on all nodes. A node has no entry for a bucket without rows.
func Differing[M ~map[int32]D, D comparable](nodes ...M) (buckets []int32) {
	for _, node := range nodes {
		for b, digest := range node {
			if slices.ContainsFunc(nodes, func(other M) bool { d, has := other[b]; return !has || d != digest }) {
				buckets = append(buckets, b)
			}
		}
	}
	slices.Sort(buckets)
	return slices.Compact(buckets)
}
