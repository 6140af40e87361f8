// Package textform knows where a value's text, in which values are replicated and copied, does not give the value back.
//
// A part is a value of a base type within a column's value: the value itself, or an element, a field or a bound at any depth. An xml part is
// corrected before it is read (xml.go). A value with any other part that does not survive is refused on its origin (package readback).
package textform

import (
	"bytes"
	"slices"
)

// Path leads from a value to some of its parts. Each step is a field's number, from 1, or one of the constants.
type Path []int

// The steps of a Path besides field numbers. PartsSQL has their values too.
const (
	Elements    = 0  // all elements of an array
	BoxElements = -1 // the same, of a type whose delimiter is a semicolon
	Bounds      = -2 // all bounds of a range or multirange
	soleElement = -3 // of an array of one, whatever its delimiter
)

// HasField reports whether p leads into a composite value, so that ALTER TYPE can outdate it.
func (p Path) HasField() bool { return slices.ContainsFunc(p, func(step int) bool { return step > 0 }) }

// PartsSQL is a WITH clause. roots selects names and the OIDs of types. The table part has a row for each of them and each type within:
// the root's name (col), the type (typ), and the Path (path).
func PartsSQL(roots string) string {
	return `WITH RECURSIVE part (col, typ, path) AS (SELECT *, '{}'::int[] FROM (` + roots + `) roots
      UNION ALL SELECT col, p.typ, path || p.step FROM part, LATERAL (SELECT * FROM pg_type WHERE oid = typ OFFSET 0) t, LATERAL (
        SELECT t.typbasetype, '{}'::int[] WHERE t.typtype = 'd'
        UNION ALL SELECT t.typelem, ARRAY[-(t.typdelim = ';')::int] WHERE t.typoutput = 'array_out'::regproc AND t.typtype = 'b'
        UNION ALL SELECT rngsubtype, '{-2}' FROM pg_range WHERE t.typtype = 'r' AND rngtypid = t.oid
        UNION ALL SELECT rngsubtype, '{-2}' FROM pg_range WHERE t.typtype = 'm' AND rngmultitypid = t.oid
        UNION ALL SELECT atttypid, ARRAY[row_number() OVER (ORDER BY attnum)::int] FROM pg_attribute
          WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped) p (typ, step)) `
}

// TablePartsSQL is PartsSQL for the columns of the table whose OID is r.oid.
var TablePartsSQL = PartsSQL(`SELECT attname, atttypid FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0`)

// PathsSQL is a subquery below TablePartsSQL. It gives a JSON object with the paths of each column's parts that fulfill a condition on typ and
// path, or NULL if there is none.
func PathsSQL(condition string) string {
	return `(SELECT json_object_agg(col, paths) FROM (SELECT col, json_agg(path) AS paths FROM part WHERE ` + condition + ` GROUP BY col) a)`
}

// Part is the text of a part that is not NULL, with quoting removed.
type Part struct {
	Text []byte
	At   []int // At[i] is the offset of Text[i] in the whole value. Only Locate sets it.
}

// Parts returns the parts of text at path.
func Parts(text []byte, path Path) []Part { return Part{Text: text}.at(path) }

// Locate is Parts with their offsets.
func Locate(text []byte, path Path) []Part {
	whole := Part{text, make([]int, len(text))}
	for i := range whole.At {
		whole.At[i] = i
	}
	return whole.at(path)
}

// Sole returns the element of an array of one, or nil if that is NULL.
func Sole(array []byte) []byte {
	if parts := Parts(array, Path{soleElement}); len(parts) == 1 {
		return parts[0].Text
	}
	return nil
}

func (p Part) at(path Path) (found []Part) {
	if len(path) == 0 {
		return []Part{p}
	}
	for i, inner := range p.split(path[0]) {
		if inner.Text != nil && (path[0] <= Elements || path[0] == i+1) {
			found = append(found, inner.at(path[1:])...)
		}
	}
	return found
}

// punctuation is how an output function encloses and separates the items of a step.
func punctuation(step int) (opens, ends string, delimiter byte) {
	switch step {
	case Elements:
		return "{", "}", ','
	case BoxElements:
		return "{", "}", ';'
	case soleElement:
		return "{", "}", 0
	case Bounds:
		return "[(", "])", ','
	}
	return "(", ")", ','
}

// split returns the items of p. The Text of a NULL is nil. Only a composite's items are in their places: the others may have extra NULLs.
func (p Part) split(step int) (items []Part) {
	opens, ends, delimiter := punctuation(step)
	var item Part
	inside, quoted, wasQuoted := false, false, false
	for i := 0; i < len(p.Text); i++ {
		c := p.Text[i]
		closes := bytes.IndexByte([]byte(ends), c) >= 0
		switch {
		case !quoted && bytes.IndexByte([]byte(opens), c) >= 0:
			inside = true
			continue
		case !inside: // an array's bounds, or what is between its rows or between ranges
			continue
		case i+1 < len(p.Text) && (c == '\\' || quoted && c == '"' && p.Text[i+1] == '"'):
			i++
		case c == '"':
			if quoted, wasQuoted = !quoted, true; item.Text == nil {
				item.Text = []byte{}
			}
			continue
		case !quoted && (c == delimiter || closes):
			if opens == "{" && !wasQuoted && string(item.Text) == "NULL" {
				item = Part{}
			}
			items, item, inside, wasQuoted = append(items, item), Part{}, !closes, false
			continue
		}
		if item.Text = append(item.Text, p.Text[i]); p.At != nil {
			item.At = append(item.At, p.At[i])
		}
	}
	return items
}
