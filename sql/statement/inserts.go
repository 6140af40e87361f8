package statement

import (
	"cmp"
	"slices"
)

// This file has the lists of a Code whose entries are more than a name.

// Insert is a table, and the columns to which code gives values. AnyName stands for all columns.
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

// TidyValues sorts a list, and leaves each entry once.
func TidyValues(list []Value) []Value { return tidy(list, compareValues) }

func tidy[T any](list []T, compare func(a, b T) int) []T {
	slices.SortFunc(list, compare)
	return slices.Clone(slices.CompactFunc(list, func(a, b T) bool { return compare(a, b) == 0 }))
}

// AddEntries adds the Inserts and Values of more to those of c, which must be sorted. It reports false if a list would then be longer than limit.
func (c *Code) AddEntries(more *Code, limit int) bool {
	return addSorted(&c.Inserts, more.Inserts, compareInserts, limit) && addSorted(&c.Values, more.Values, compareValues, limit)
}

func addSorted[T any](to *[]T, more []T, compare func(a, b T) int, limit int) bool {
	for _, one := range more {
		if at, found := slices.BinarySearchFunc(*to, one, compare); !found && len(*to) >= limit {
			return false
		} else if !found {
			*to = slices.Insert(*to, at, one)
		}
	}
	return true
}

// namesInEntries counts the names in Inserts and Values.
func (c *Code) namesInEntries() (count int) {
	inserts := slices.Clone(c.Inserts)
	for _, value := range c.Values {
		inserts = append(inserts, value.After...)
	}
	for _, insert := range inserts {
		count += 1 + len(insert.Columns)
	}
	return count + len(c.Values)
}
