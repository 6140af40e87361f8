package initcopy

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/contract/seqcolumn"
	"mtm/internal/mtm"
)

// Each node takes its own residue class of values from a sequence, determined by its node number. So a node that replaces another under the same
// number could repeat that node's values, and the copied sequences do not show how far it had counted. This file advances the sequences past all
// values that the former node is known to have used.

// Positions are the last values that a node's sequences have issued, by quoted name with schema.
type Positions map[string]int64

// ReadPositions reads the last value of each sequence in the session's database. Sequences that have issued nothing are left out.
func ReadPositions(ctx context.Context, conn *pgx.Conn) (Positions, error) {
	all := Positions{}
	err := each(ctx, conn, `SELECT pg_catalog.format('%I.%I', schemaname, sequencename), last_value FROM pg_catalog.pg_sequences
		WHERE schemaname <> 'mtm' AND schemaname !~ '^pg_temp' AND last_value IS NOT NULL`, func(rows pgx.Rows) error {
		var name string
		var last int64
		err := rows.Scan(&name, &last)
		all[name] = last
		return err
	})
	return all, err
}

// Advance moves the named sequences of a freshly copied database past the last values that the replaced node had issued (former), and past the values
// of the integer columns that use them in a default without owning them. Target.Complete has already done so for the columns that own a sequence.
// Cycling sequences stay as they are.
func (t *Target) Advance(ctx context.Context, sequences []string, former Positions) error {
	return t.contain(ctx, func(conn *pgx.Conn) error {
		for _, name := range sequences {
			values, err := names(ctx, conn, fmt.Sprintf(extremesSQL, mtm.QuoteLiteral(name)))
			if err != nil {
				return fmt.Errorf("sequence %s: %w", name, err)
			}
			if last, known := former[name]; known {
				values = append(values, fmt.Sprintf("SELECT (%d)::bigint", last))
			}
			for _, value := range values {
				if err := t.create(ctx, conn, object{lexed: lex(fmt.Sprintf(advanceSQL, mtm.QuoteLiteral(name), name, value))}, nil); err != nil {
					return fmt.Errorf("sequence %s: %w", name, err)
				}
			}
		}
		return nil
	})
}

// extremesSQL returns, for each column that uses a sequence without owning it, a query for the column's furthest value in the sequence's
// direction.
const extremesSQL = `SELECT format('SELECT %%s(%%I)::bigint FROM ONLY %%s WHERE %%2$I <> %%4$s', CASE WHEN seqincrement > 0 THEN 'max' ELSE 'min' END, attname,
		attrelid::regclass, CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END)
	FROM pg_sequence JOIN ` + seqcolumn.Links + ` ON sequence_id = seqrelid AND link = 'default' AND plain
	JOIN pg_attribute ON (attrelid, attnum) = (table_id, column_number) JOIN pg_class c ON c.oid = attrelid
	WHERE seqrelid = %s::regclass AND relkind = 'r' AND atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
		AND NOT EXISTS (SELECT FROM ` + seqcolumn.Links + ` WHERE (sequence_id, table_id, column_number, link) = (seqrelid, attrelid, attnum, 'owner'))`

// advanceSQL sets a sequence to the result of a query, unless the sequence is already past that value or the value is outside its range.
const advanceSQL = `SELECT setval(seqrelid, v, true) FROM pg_sequence, %[2]s s, (%[3]s) x (v)
	WHERE seqrelid = %[1]s::regclass AND NOT seqcycle AND v BETWEEN seqmin AND seqmax
		AND CASE WHEN seqincrement > 0 THEN v >= s.last_value ELSE v <= s.last_value END`
