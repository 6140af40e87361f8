package wire

import (
	"encoding/binary"
	"slices"
)

const (
	headerSize     = 5  // of a message: type and length
	fieldFactsSize = 18 // of what follows a column's name in a RowDescription
)

// CutLastField returns a copy of a RowDescription without its last column, if that has this name.
func CutLastField(msg []byte, name string) (shorter []byte, ok bool) {
	if len(msg) < headerSize+2 {
		return nil, false
	}
	var last []byte
	rest, at := msg[headerSize+2:], 0
	for range binary.BigEndian.Uint16(msg[headerSize:]) {
		at = len(msg) - len(rest)
		if last, rest, ok = Cut(rest); !ok || len(rest) < fieldFactsSize {
			return nil, false
		}
		rest = rest[fieldFactsSize:]
	}
	if !ok || string(last) != name {
		return nil, false
	}
	return withOneColumnLess(slices.Clone(msg[:at])), true
}

// CutLastValue removes the last column of a DataRow, in place. value is nil if that column is NULL.
func CutLastValue(msg []byte) (shorter, value []byte, ok bool) {
	if len(msg) < headerSize+2 {
		return nil, nil, false
	}
	rest, at := msg[headerSize+2:], 0
	for range binary.BigEndian.Uint16(msg[headerSize:]) {
		at = len(msg) - len(rest)
		if value, rest, ok = cutValue(rest); !ok {
			return nil, nil, false
		}
	}
	if !ok {
		return nil, nil, false
	}
	return withOneColumnLess(msg[:at]), value, true
}

func withOneColumnLess(msg []byte) []byte {
	binary.BigEndian.PutUint32(msg[1:], uint32(len(msg)-1))
	binary.BigEndian.PutUint16(msg[headerSize:], binary.BigEndian.Uint16(msg[headerSize:])-1)
	return msg
}

// cutValue reads a length and that many bytes.
func cutValue(b []byte) (value, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	switch n := int(int32(binary.BigEndian.Uint32(b))); {
	case n == -1:
		return nil, b[4:], true
	case n < 0 || n > len(b)-4:
		return nil, nil, false
	default:
		return b[4 : 4+n], b[4+n:], true
	}
}

// AddResultFormat adapts the Bind that begins at b[at] and ends b to a statement with one more column. A Bind that gives one format for all
// columns needs no change, and a malformed one is left for PostgreSQL to refuse.
func AddResultFormat(b []byte, at int) []byte {
	_, rest, _ := Cut(b[at+headerSize:]) // the portal
	_, rest, ok := Cut(rest)             // the statement
	if !ok || len(rest) < 2 {
		return b
	}
	formats := 2 + 2*int(binary.BigEndian.Uint16(rest))
	if len(rest) < formats+2 {
		return b
	}
	params := binary.BigEndian.Uint16(rest[formats:])
	rest = rest[formats+2:]
	for range params {
		if _, rest, ok = cutValue(rest); !ok {
			return b
		}
	}
	if len(rest) < 2 || binary.BigEndian.Uint16(rest) < 2 {
		return b
	}
	binary.BigEndian.PutUint16(rest, binary.BigEndian.Uint16(rest)+1)
	b = append(b, 0, 0)
	binary.BigEndian.PutUint32(b[at+1:], uint32(len(b)-at-1))
	return b
}
