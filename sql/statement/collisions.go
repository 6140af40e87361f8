package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// readCollisions notes what decides whether code that changes no row may still need another transaction's: its locking clauses, and
// the columns to which its inserts give values.
func (c *Code) readCollisions(w words) {
	for i := range w.Tokens {
		switch {
		case w.Is(i, t.Token_INSERT, t.Token_INTO):
			c.readInsert(w, w.lastPart(i+2))
		case w.At(i) == t.Token_COPY && (i == 0 || w.BeginsCommand(i)):
			table := w.lastPart(w.Skip(i+1, t.Token_BINARY))
			if columns, next := w.columnList(table + 1); w.At(next) == t.Token_FROM {
				c.noteInsert(w, table, columns)
			} else if w.isName(table) && w.At(next) == '(' { // the list is too long to see the direction
				c.noteInsert(w, table, []string{AnyName})
			}
		default:
			if strength, _ := w.lockingClause(i); strength != 0 {
				c.Flags |= HasClause
			}
		}
	}
}

// readInsert reads an INSERT from the name of its table on.
func (c *Code) readInsert(w words, table int) {
	i := table + 1
	if w.At(i) == t.Token_AS {
		i += 2
	}
	columns, i := w.columnList(i)
	if w.At(i) == t.Token_OVERRIDING {
		i += 3
	}
	switch {
	case w.Is(i, t.Token_DEFAULT, t.Token_VALUES):
		columns = nil
	case w.At(i) == t.Token_VALUES && !slices.Contains(columns, AnyName):
		columns = w.supplied(columns, i+1)
	}
	c.noteInsert(w, table, columns)
}

func (c *Code) noteInsert(w words, table int, columns []string) {
	c.Inserts = append(c.Inserts, Insert{Table: c.codeName(w, table), Columns: columns})
}

// columnList reads the names in the parenthesis at token i, and returns the token behind it. If there is no list of at most maxColumns plain
// names, it returns AnyName and i.
func (w words) columnList(i int) (columns []string, next int) {
	for next = i; w.At(i) == '(' && len(columns) < maxColumns; next += 2 {
		name := w.nameAt(next + 1)
		if name == "" || strings.Contains(name, computedName) || !w.Among(next+2, ',', ')') {
			break
		}
		if columns = append(columns, CodeName(name)); w.At(next+2) == ')' {
			return columns, next + 3
		}
	}
	return []string{AnyName}, i
}

// supplied returns those of the columns for which some row, from token i on, has a value other than DEFAULT.
func (w words) supplied(columns []string, i int) (names []string) {
	given, left := make([]bool, len(columns)), len(columns)
	for depth, column := 0, 0; left > 0 && (depth > 0 || w.Among(i, '(', ',')); i++ {
		if w.Among(i, t.Token_NUL, t.Token_INTO) { // the text is no valid INSERT, and must not be read again for each INTO
			return columns
		}
		switch depth += w.Tokens[i].Nesting(); {
		case depth == 0:
			column = 0
		case depth == 1 && w.Among(i, '(', ',') && column < len(columns):
			if w.At(i+1) != t.Token_DEFAULT && !given[column] {
				given[column], left = true, left-1
			}
			column++
		}
	}
	for column, name := range columns {
		if given[column] {
			names = append(names, name)
		}
	}
	return names
}
