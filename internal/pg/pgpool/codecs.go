package pgpool

import (
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"mtm/internal/text/anybytes"
)

// KeepBytes makes conn leave the bytes that are not UTF-8 as they are, if it has AnyBytes. pgx would replace them in JSON, and in the text form of arrays.
func KeepBytes(conn *pgx.Conn) {
	if !AnyBytes(conn.PgConn()) {
		return
	}
	types := conn.TypeMap()
	types.RegisterType(&pgtype.Type{Name: "json", OID: pgtype.JSONOID, Codec: &pgtype.JSONCodec{Marshal: anybytes.Marshal, Unmarshal: anybytes.Unmarshal}})
	types.RegisterType(&pgtype.Type{Name: "jsonb", OID: pgtype.JSONBOID, Codec: &pgtype.JSONBCodec{Marshal: anybytes.Marshal, Unmarshal: anybytes.Unmarshal}})
	for _, oid := range []uint32{pgtype.TextArrayOID, pgtype.NameArrayOID, pgtype.VarcharArrayOID, pgtype.BPCharArrayOID} {
		if t, known := types.TypeForOID(oid); known {
			types.RegisterType(&pgtype.Type{Name: t.Name, OID: oid, Codec: arrayCodec{t.Codec}})
		}
	}
}

type arrayCodec struct{ pgtype.Codec }

// PlanScan implements pgtype.Codec.
func (c arrayCodec) PlanScan(m *pgtype.Map, oid uint32, format int16, target any) pgtype.ScanPlan {
	plan := c.Codec.PlanScan(m, oid, format, target)
	if plan == nil || format != pgtype.TextFormatCode {
		return plan
	}
	return arrayScan{plan, m, oid}
}

type arrayScan struct {
	usual pgtype.ScanPlan
	types *pgtype.Map
	oid   uint32
}

// Scan implements pgtype.ScanPlan. It goes by way of the binary form, so that an element's own scanner gets the true bytes too.
func (s arrayScan) Scan(src []byte, target any) error {
	if utf8.Valid(src) {
		return s.usual.Scan(src, target)
	}
	var array pgtype.Array[pgtype.Text]
	err := anybytes.Decode(src, &array, func(text []byte, into any) error { return s.types.Scan(s.oid, pgtype.TextFormatCode, text, into) })
	if err == nil {
		src, err = s.types.Encode(s.oid, pgtype.BinaryFormatCode, array, nil)
	}
	if err != nil {
		return err
	}
	return s.types.Scan(s.oid, pgtype.BinaryFormatCode, src, target)
}
