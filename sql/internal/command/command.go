// Package command has what the gateway learns from code beyond the released fields of statement.Statement and statement.Code. Those types are
// frozen, so every new fact goes into Notes.
package command

import (
	"cmp"
	"slices"
)

// SetsPath is the bit of statement.Commands for code that may change search_path or the role, if only for the transaction.
const SetsPath uint8 = 1 << 7

// Notes are facts about a statement or a routine. Names are as statement.CodeName gives them, and statement.AnyName if they are computed.
type Notes struct {
	Flags   Flags
	Inserts []Insert // its INSERT and COPY FROM
	Values  []Value  // the sequence values that it may take over from an earlier statement
}

// Flags say what code may do.
type Flags uint64

// The flags.
const (
	WaitsForRows    Flags = 1 << iota // it has a locking clause with neither NOWAIT nor SKIP LOCKED
	Seeds                             // it sets the seed of random() as a setting
	SetsLockTimeout                   // it changes lock_timeout, if only for the transaction
)

// Insert is a table, and the columns to which code gives values. statement.AnyName stands for all columns.
type Insert struct {
	Table   string
	Columns []string
}

func compareInserts(a, b Insert) int {
	return cmp.Or(cmp.Compare(a.Table, b.Table), slices.Compare(a.Columns, b.Columns))
}

// Value is a call of currval() or lastval().
type Value struct {
	Of    Source
	Name  string
	After []Insert // some inserts of values that have certainly run before
}

// Source says which sequence a Value is of.
type Source uint8

// The sources.
const (
	OfSequence Source = iota // the one that is named
	OfTable                  // one that the named table owns
	OfLastDraw               // any, as for lastval()
)

func compareValues(a, b Value) int {
	return cmp.Or(cmp.Compare(a.Of, b.Of), cmp.Compare(a.Name, b.Name), slices.CompareFunc(a.After, b.After, compareInserts))
}

// Tidy sorts the lists, and leaves each entry once.
func (n *Notes) Tidy() {
	n.Inserts, n.Values = tidy(n.Inserts, compareInserts), TidyValues(n.Values)
}

// TidyValues does that for one list.
func TidyValues(list []Value) []Value { return tidy(list, compareValues) }

func tidy[T any](list []T, compare func(a, b T) int) []T {
	slices.SortFunc(list, compare)
	return slices.Clone(slices.CompactFunc(list, func(a, b T) bool { return compare(a, b) == 0 }))
}

// Add adds more to n, which must be tidy. It reports false if a list would then be longer than limit.
func (n *Notes) Add(more Notes, limit int) bool {
	n.Flags |= more.Flags
	return add(&n.Inserts, more.Inserts, compareInserts, limit) && add(&n.Values, more.Values, compareValues, limit)
}

func add[T any](to *[]T, more []T, compare func(a, b T) int, limit int) bool {
	for _, one := range more {
		if at, found := slices.BinarySearchFunc(*to, one, compare); !found && len(*to) >= limit {
			return false
		} else if !found {
			*to = slices.Insert(*to, at, one)
		}
	}
	return true
}

// Names counts the names in the lists.
func (n *Notes) Names() (count int) {
	inserts := slices.Clone(n.Inserts)
	for _, value := range n.Values {
		inserts = append(inserts, value.After...)
	}
	for _, insert := range inserts {
		count += 1 + len(insert.Columns)
	}
	return count + len(n.Values)
}
