// Package readback refuses the values that no other node could store. Functions can make values whose text their type's input function rejects,
// or reads as another value. The origin's own PostgreSQL reads such texts back, so that the verdict needs no peer. No user's code runs.
package readback

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/textform"
)

// fragileType is a built-in type that has such values. TestEveryBuiltInTypeSurvives has samples of all types.
type fragileType struct {
	name  string
	array uint32
	step  int                    // to the elements of array
	lost  string                 // an SQL condition on the text v; empty: to read and print v gives another text
	doubt func(text []byte) bool // nil: every value is checked
}

const (
	textOID      = 25
	xmlOID       = 142
	textArrayOID = 1009
	tsqueryOID   = 3615
	firstUserOID = 16384
)

var fragileTypes = map[uint32]fragileType{
	xmlOID:     {name: "xml", array: 143, lost: `concat((CASE WHEN starts_with(v, chr(10)) THEN chr(10) || v ELSE v END)::xml) <> v`}, // a control character
	603:        {name: "box", array: 1020, step: textform.BoxElements},                                                                // swapped corners
	718:        {name: "circle", array: 719, doubt: regexp.MustCompile(`\),-`).Match},                                                 // a negative radius
	1186:       {name: "interval", array: 1187, doubt: regexp.MustCompile(`[0-9]{9}`).Match},                                          // the least of a field
	1266:       {name: "timetz", array: 1270, doubt: regexp.MustCompile(`[-+](1[6-9]|[2-9]|[0-9]{3})`).Match},                         // an offset of 16 hours or more
	tsqueryOID: {name: "tsquery", array: 3645},                                                                                        // an overflowed distance
	4072:       {name: "jsonpath", array: 4073},                                                                                       // a method of a predicate
	// These name objects, which the transaction itself may have made. So only overloaded names and dropped roles count.
	24: {name: "regproc", array: 1008, doubt: regexp.MustCompile(`[^-0-9]`).Match,
		lost: `(SELECT count(*) FROM pg_proc WHERE proname = ANY (parse_ident(v)::name[]) AND oid::regproc::text = v) > 1`},
	2203: {name: "regoper", array: 2208,
		lost: `(SELECT count(*) FROM pg_operator WHERE oprname = substring(v FROM '[^.]*$')::name AND oid::regoper::text = v) > 1`},
	1033: {name: "aclitem", array: 1034, doubt: regexp.MustCompile(`^[0-9]+=|/[0-9]+$`).Match,
		lost: `EXISTS (SELECT FROM regexp_matches(v, '^([0-9]+)=|/([0-9]+)$', 'g') m WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = coalesce(m[1], m[2])::name))`},
}

// Fragile locates parts of a fragile type within the values of another type.
type Fragile struct {
	Type uint32
	Path textform.Path
}

// Types finds the fragile parts of types, and remembers them. Replace it after DDL.
type Types map[uint32][]Fragile

var typePartsSQL = textform.PartsSQL(`SELECT 0, $1::oid`) + `SELECT coalesce(json_agg(json_build_object('Type', typ::int8, 'Path', path)), '[]') FROM part`

// Fragile returns the fragile parts of a type. A type that conn cannot see yet has none.
func (known Types) Fragile(ctx context.Context, conn *pgconn.PgConn, typ uint32) ([]Fragile, error) {
	parts, is := known[typ]
	if is {
		return parts, nil
	}
	for oid, t := range fragileTypes {
		switch typ {
		case oid:
			parts = []Fragile{{Type: oid}}
		case t.array:
			parts = []Fragile{{oid, textform.Path{t.step}}}
		}
	}
	if typ >= firstUserOID {
		rows, err := postgres.Query(ctx, conn, typePartsSQL, postgres.Decimal(typ))
		if err == nil {
			err = anybytes.Unmarshal(rows[0][0], &parts)
		}
		if err != nil {
			return nil, fmt.Errorf("look into type %d: %w", typ, err)
		}
		parts = slices.DeleteFunc(parts, func(f Fragile) bool { return fragileTypes[f.Type].name == "" })
	}
	known[typ] = parts
	return parts, nil
}

// BuiltIn returns the OID of the fragile type, or of its array, that has this name in pg_catalog, and otherwise 0.
func BuiltIn(name string) uint32 {
	for oid, t := range fragileTypes {
		switch name {
		case t.name:
			return oid
		case "_" + t.name:
			return t.array
		}
	}
	return 0
}

// Column names where a transaction has written values.
type Column struct {
	Subxid      uint32
	Table, Name string
	// Exact is true for generated values, and those that DDL has computed. Those of lossy types come as exact texts, and need only be readable.
	Exact bool
}

// batchBytes bounds the texts that a Check holds, apart from the last value's.
const batchBytes = 1 << 20

// mostRefusals bounds the search for failing values, for which the node's other commits wait. The last one is noted under anySubxid, and so
// refuses the transaction even if its subtransaction is rolled back.
const (
	mostRefusals = 16
	anySubxid    = 0
)

// batch is the texts of one type that one subtransaction has written in one column.
type batch struct {
	Column
	typ      uint32
	count    uint32
	elements []byte // as in an array's binary form
}

// Check checks the values that one transaction writes, with one query for each type and batchBytes. The zero value is ready.
type Check struct {
	batches  map[uint32][]*batch // by subtransaction
	size     int
	refusals map[uint32]*mtm.Error // by subtransaction
	found    int
}

// Add takes a value of column c. The error is one of conn.
func (k *Check) Add(ctx context.Context, conn *pgconn.PgConn, c Column, text []byte, parts []Fragile) error {
	for _, f := range parts {
		doubt := fragileTypes[f.Type].doubt
		for _, part := range textform.Parts(text, f.Path) {
			if doubt != nil && !doubt(part.Text) {
				continue
			}
			b := k.batchOf(c, f.Type)
			b.count, b.elements = b.count+1, append(binary.BigEndian.AppendUint32(b.elements, uint32(len(part.Text))), part.Text...) //nolint:gosec // below 1 GB
			k.size += 4 + len(part.Text)
		}
	}
	if k.size < batchBytes {
		return nil
	}
	return k.flush(ctx, conn)
}

func (k *Check) batchOf(c Column, typ uint32) *batch {
	for _, b := range k.batches[c.Subxid] {
		if b.Column == c && b.typ == typ {
			return b
		}
	}
	if k.batches == nil {
		k.batches = map[uint32][]*batch{}
	}
	b := &batch{Column: c, typ: typ}
	k.batches[c.Subxid] = append(k.batches[c.Subxid], b)
	return b
}

// Discard forgets the values of a subtransaction that was rolled back.
func (k *Check) Discard(subxid uint32) {
	delete(k.batches, subxid)
	delete(k.refusals, subxid)
}

// End returns an *mtm.Error if the transaction must be refused. Any other error is one of conn.
func (k *Check) End(ctx context.Context, conn *pgconn.PgConn) error {
	if err := k.flush(ctx, conn); err != nil {
		return err
	}
	for _, refusal := range k.refusals {
		return refusal
	}
	return nil
}

func (k *Check) flush(ctx context.Context, conn *pgconn.PgConn) error {
	type check struct {
		typ   uint32
		exact bool
	}
	byType := map[check][]*batch{}
	for _, batches := range k.batches {
		for _, b := range batches {
			key := check{b.typ, b.Exact}
			byType[key] = append(byType[key], b)
		}
	}
	k.batches, k.size = nil, 0
	for _, batches := range byType {
		if err := k.judge(ctx, conn, batches); err != nil {
			return err
		}
	}
	return nil
}

// judge checks batches of one type together, and halves them only to find those that fail.
func (k *Check) judge(ctx context.Context, conn *pgconn.PgConn, batches []*batch) error {
	for todo := [][]*batch{batches}; len(todo) > 0 && k.refusals[anySubxid] == nil; {
		some := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		switch refusal, err := verdict(ctx, conn, some); {
		case err != nil:
			return fmt.Errorf("check the values of %s: %w", some[0].Table, err)
		case refusal == nil:
		case len(some) > 1:
			todo = append(todo, some[:len(some)/2], some[len(some)/2:])
		default:
			k.refuse(some[0].Subxid, refusal)
		}
	}
	return nil
}

func (k *Check) refuse(subxid uint32, refusal *mtm.Error) {
	if k.refusals == nil {
		k.refusals = map[uint32]*mtm.Error{}
	}
	if k.found++; k.found >= mostRefusals {
		subxid = anySubxid
	}
	k.refusals[subxid] = refusal
}

// verdict is nil if all texts of batches survive. It names the first batch.
func verdict(ctx context.Context, conn *pgconn.PgConn, batches []*batch) (*mtm.Error, error) {
	key, count := batches[0], uint32(0)
	for _, b := range batches {
		count += b.count
	}
	t := fragileTypes[key.typ]
	if key.Exact && (key.typ == xmlOID || key.typ == tsqueryOID) {
		t.lost = "v::" + t.name + " IS NULL"
	} else if t.lost == "" {
		t.lost = "concat(v::" + t.name + ") <> v"
	}
	var array []byte
	for _, word := range []uint32{1, 0, textOID, count, 1} { // dimensions, NULLs, type, length, lower bound
		array = binary.BigEndian.AppendUint32(array, word)
	}
	for _, b := range batches {
		array = append(array, b.elements...)
	}
	res := conn.ExecParams(ctx, "SELECT 1 FROM unnest($1) v WHERE "+t.lost+" LIMIT 1", [][]byte{array},
		[]uint32{textArrayOID}, []int16{1}, nil).Read()
	where := fmt.Sprintf("a value of type %s in column %s of table %s", t.name, postgres.QuoteIdent(key.Name), key.Table)
	detail := "PostgreSQL reads its text as another value."
	switch pg, failed := errors.AsType[*pgconn.PgError](res.Err); {
	case res.Err == nil && len(res.Rows) == 0:
		return nil, nil
	case res.Err == nil:
	case !failed || conn.IsClosed():
		return nil, res.Err
	case slices.Contains([]string{"22", "42", "54"}, pg.Code[:2]): // its message would quote the value, which the client may not be allowed to read
		detail = "PostgreSQL cannot read its text (SQLSTATE " + pg.Code + ")."
	default:
		return mtm.Conflict("The check of " + where + " has failed with SQLSTATE " + pg.Code + "."), nil
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "cannot replicate " + where, Detail: "Values are replicated as text. " + detail,
		Hint: "Write a value that survives a cast to text and back, or use a column of type text.",
	}, nil
}
