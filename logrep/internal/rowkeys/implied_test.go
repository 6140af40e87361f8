package rowkeys

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// childPayload inserts rows into a table with the columns a and b. A row is two words, and - is NULL. The row "delete" is a DELETE.
func childPayload(t *testing.T, child uint32, rows []string) Payload {
	out := payload.NewWriter(nil, 1<<20)
	write := func(m pgoutput.Message) {
		b := pgoutput.Append(nil, m, false, 0)
		require.NoError(t, out.Frame(0, b[0], b[1:]))
	}
	write(pgoutput.Relation{ID: child, Schema: "s", Name: "child", Identity: 'd', Columns: []pgoutput.Column{{Name: "a"}, {Name: "b"}}})
	for _, text := range rows {
		var tuple pgoutput.Tuple
		for word := range strings.FieldsSeq(text) {
			if tuple = append(tuple, pgoutput.Value{Kind: pgoutput.Text, Data: []byte(word)}); word == "-" {
				tuple[len(tuple)-1] = pgoutput.Value{Kind: pgoutput.Null}
			}
		}
		if text == "delete" {
			write(&pgoutput.Delete{Relation: child, OldKind: 'K', Old: tuple})
		} else {
			write(&pgoutput.Insert{Relation: child, New: tuple})
		}
	}
	return Payload{Frames: out.Frames()}
}

func TestALockIsImpliedOnlyIfTheCountProvesIt(t *testing.T) {
	const child, parent = 1, 2
	first, second := wal.File{Node: 10}, wal.File{Node: 11} // the partitions of parent
	key := func(columns string, children ...string) foreignKey {
		return foreignKey{parentKey: parentKey{parent, columns}, Children: children, Countable: true}
	}
	byA, byB := key("1", "a"), key("1", "b")
	for name, tc := range map[string]struct {
		keys          []foreignKey
		rows          []string
		first, second wal.Tally
		implied       bool
	}{
		"a lock for each value":            {[]foreignKey{byA}, []string{"1 -", "2 -", "1 -", "- -"}, wal.Tally{Locks: 1}, wal.Tally{Locks: 1}, true},
		"two keys share their values":      {[]foreignKey{byA, byB}, []string{"1 2", "2 1"}, wal.Tally{Locks: 2}, wal.Tally{}, true},
		"a key of two columns":             {[]foreignKey{key("1,2", "a", "b")}, []string{"1 23", "12 3", "1 -"}, wal.Tally{Locks: 2}, wal.Tally{}, true},
		"one lock more":                    {[]foreignKey{byA}, []string{"1 -", "1 -"}, wal.Tally{Locks: 2}, wal.Tally{}, false},
		"one more in another partition":    {[]foreignKey{byA}, []string{"1 -"}, wal.Tally{Locks: 1}, wal.Tally{Locks: 1}, false},
		"a check is missing":               {[]foreignKey{byA}, []string{"1 -", "2 -"}, wal.Tally{Locks: 1}, wal.Tally{}, false},
		"different keys may name one row":  {[]foreignKey{byA, key("2", "b")}, []string{"1 2"}, wal.Tally{Locks: 2}, wal.Tally{}, false},
		"a parent has changed its key":     {[]foreignKey{byA}, []string{"1 -", "2 -"}, wal.Tally{Locks: 1}, wal.Tally{Locks: 1, Rekeyed: true}, false},
		"a child is deleted":               {[]foreignKey{byA}, []string{"1 -", "delete"}, wal.Tally{Locks: 1}, wal.Tally{}, false},
		"a key that cannot be counted":     {[]foreignKey{byA, {parentKey: byB.parentKey, Children: byB.Children}}, []string{"1 2"}, wal.Tally{Locks: 1}, wal.Tally{}, false},
		"a column that the payload misses": {[]foreignKey{byA, key("1", "c")}, []string{"1 -"}, wal.Tally{Locks: 1}, wal.Tally{}, false},
	} {
		d := &Definitions{tables: map[wal.File][]uint32{first: {3, parent}, second: {4, parent}}, keys: map[uint32][]foreignKey{child: tc.keys}}
		r, err := childPayload(t, child, tc.rows).index()
		require.NoError(t, err)
		implied, err := d.implied(r, map[wal.File]wal.Tally{first: tc.first, second: tc.second})
		require.NoError(t, err)
		require.Equal(t, tc.implied, implied[first], name)
	}
}
