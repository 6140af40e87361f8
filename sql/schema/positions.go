package schema

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/printed"
	"mtm/internal/contract/seqcolumn"
)

// Position is where a sequence stands, as setval takes it.
type Position struct {
	Value      int64
	Called     bool // Value has been given
	Descending bool
	Unbound    bool // no column tells which of its values other nodes have used
	Waits      bool // the node only stands behind the head that another node counts through (heads.sql)
}

// replaces reports whether p, of another node, is the one to go on from. A node that does not wait knows where the head's owner stood.
func (p Position) replaces(q Position) bool {
	if p.Waits != q.Waits {
		return q.Waits
	}
	return p.beyond(q)
}

// beyond reports whether p has given values that q has not.
func (p Position) beyond(q Position) bool {
	if p.Value == q.Value {
		return p.Called && !q.Called
	}
	return p.Value > q.Value != q.Descending
}

// Positions are by the sequences' names, quoted and with their schemas.
type Positions map[string]Position

// Advance moves each of ps to its position in others, if that is further or the only one.
func (ps Positions) Advance(others Positions) {
	for name, p := range others {
		if known, ok := ps[name]; !ok || p.replaces(known) {
			ps[name] = p
		}
	}
}

// ReadPositions gives for each sequence the furthest of its own position and the values in the columns that it fills: rows tell of nodes that
// are lost or were dropped. It reads a whole table if such a column has no index. conn is as for Inspect.
func ReadPositions(ctx context.Context, conn *pgx.Conn) (Positions, error) {
	if err := setUpRemoval(ctx, conn); err != nil {
		return nil, err
	}
	version, err := Version(ctx, conn)
	if err != nil {
		return nil, err
	}
	positions, err := ownPositions(ctx, conn, version != 0)
	if err != nil {
		return nil, explainLock(err)
	}
	reader, err := printed.NewReader(ctx, conn)
	if err != nil {
		return nil, err
	}
	queries, err := namedQueries(ctx, conn, strings.Replace(filledColumnsSQL, ":lends", strconv.FormatBool(reader.Lends()), 1))
	if err != nil {
		return nil, explainLock(err)
	}
	for _, q := range queries {
		var used *int64
		if err := readUsed(ctx, conn, reader, q, &used); err != nil {
			return nil, explainLock(fmt.Errorf("read the used values of sequence %s: %w", q.Sequence, err))
		}
		p := positions[q.Sequence]
		p.Unbound = false
		if used != nil {
			if seen := (Position{Value: *used, Called: true, Descending: p.Descending}); seen.beyond(p) {
				p = seen
			}
		}
		positions[q.Sequence] = p
	}
	return positions, nil
}

// readUsed runs a query of filledColumnsSQL. A server from which mtm was removed, or with an outdated schema, lends no rights.
func readUsed(ctx context.Context, conn *pgx.Conn, reader *printed.Reader, q namedQuery, used **int64) error {
	_, err := conn.Exec(ctx, reader.Begin())
	if err == nil && !reader.Lends() {
		err = reader.Table(q.Table).Disarm(ctx)
	}
	if err == nil {
		err = conn.QueryRow(ctx, q.SQL).Scan(used)
	}
	_, failed := conn.Exec(ctx, "ROLLBACK")
	return errors.Join(err, failed)
}

// filledColumnsSQL makes a query for the furthest value in each numeric column that a sequence fills: as its identity, as its plain default, or
// as its owner without a default. The sequence's last value is left out, because a row that has it is a sentinel. A cycle has no furthest value.
const filledColumnsSQL = `WITH RECURSIVE family (seq, rel, col) AS (
		SELECT sequence_id, table_id, column_name FROM pg_sequence JOIN ` + seqcolumn.Links + ` ON sequence_id = seqrelid WHERE plain
		UNION SELECT f.seq, i.inhrelid, f.col FROM family f JOIN pg_inherits i ON i.inhparent = f.rel)
	SELECT f.seq::regclass::text, f.rel::regclass::text, format(CASE WHEN NOT :lends THEN 'WITH t AS NOT MATERIALIZED (TABLE ONLY %1$s) SELECT (%2$s)::bigint'
			ELSE 'SELECT v::bigint FROM mtm.read_as(%1$L, %2$L) v' END, f.rel::regclass,
		format('SELECT %s(%2$I)::bigint::text FROM t WHERE %2$I BETWEEN %3$s AND %4$s', CASE WHEN s.seqincrement > 0 THEN 'max' ELSE 'min' END, f.col,
			s.seqmin + (s.seqincrement < 0)::int, s.seqmax - (s.seqincrement > 0)::int))
	FROM family f JOIN pg_sequence s ON s.seqrelid = f.seq AND NOT s.seqcycle
		JOIN pg_class c ON c.oid = f.rel AND c.relkind = 'r' AND c.relpersistence <> 't' AND c.relnamespace::regnamespace::text <> 'mtm'
		JOIN pg_attribute a ON a.attrelid = f.rel AND a.attname = f.col
		JOIN pg_type t ON t.oid = a.atttypid AND coalesce(nullif(t.typbasetype, 0), t.oid) = ANY ('{int2,int4,int8,numeric}'::regtype[])`

// The queries of ownPositions. A stepped sequence at its node's first value has given none, and stands at the user's START. A block sequence
// stands at the first value that no node has allocated. A row of mtm.sequences counts only if it fits the catalog: see restoredSQL.
const (
	plainSequencesSQL = `SELECT c.oid::regclass::text, '', format('SELECT last_value, is_called, %L::boolean, false FROM %s', p.seqincrement < 0, c.oid::regclass)
		FROM pg_sequence p JOIN pg_class c ON c.oid = p.seqrelid WHERE c.relpersistence <> 't'`
	adaptedSequencesSQL = `SELECT c.oid::regclass::text, '', CASE WHEN b.seqid IS NOT NULL
			THEN format('SELECT %L::bigint, %L::boolean, %L::boolean, false', greatest(m.user_min, least(m.user_max, b.next)),
				b.next NOT BETWEEN m.user_min AND m.user_max, p.seqincrement < 0)
			ELSE format('SELECT CASE WHEN NOT is_called AND last_value = %L THEN %L ELSE last_value END, is_called, %L::boolean, '
					'is_called AND last_value = %1$L AND %4$L FROM %5$s', m.set_start, m.user_start, p.seqincrement < 0,
				(m.mode IN ('ascending', 'dense') AND m.set_increment <> m.grain AND div(m.set_start::numeric - m.user_start, m.set_increment) <> 0) IS TRUE, c.oid::regclass) END
		FROM pg_sequence p JOIN pg_class c ON c.oid = p.seqrelid
			LEFT JOIN mtm.sequences m ON (m.seqid, m.set_increment, m.set_start, m.set_min, m.set_max) = (c.oid, p.seqincrement, p.seqstart, p.seqmin, p.seqmax)
			LEFT JOIN mtm.blocks b ON b.seqid = m.seqid
		WHERE c.relpersistence <> 't' AND c.relnamespace <> 'mtm'::regnamespace`
)

func ownPositions(ctx context.Context, conn *pgx.Conn, installed bool) (Positions, error) {
	list := plainSequencesSQL
	if installed {
		list = adaptedSequencesSQL
	}
	queries, err := namedQueries(ctx, conn, list)
	if err != nil {
		return nil, err
	}
	positions := Positions{}
	for _, q := range queries {
		p := Position{Unbound: true}
		if err := conn.QueryRow(ctx, q.SQL).Scan(&p.Value, &p.Called, &p.Descending, &p.Waits); err != nil {
			return nil, fmt.Errorf("read sequence %s: %w", q.Sequence, err)
		}
		positions[q.Sequence] = p
	}
	return positions, nil
}

// namedQuery is about a sequence. Table is empty if it reads none.
type namedQuery struct{ Sequence, Table, SQL string }

func namedQueries(ctx context.Context, conn *pgx.Conn, list string) ([]namedQuery, error) {
	rows, _ := conn.Query(ctx, list)
	queries, err := pgx.CollectRows(rows, pgx.RowToStructByPos[namedQuery])
	if err != nil {
		return nil, fmt.Errorf("list sequences: %w", err)
	}
	return queries, nil
}

// setPositions sets each sequence of own to its position in furthest if that is further. The others are set to their position in own, if all is true.
func setPositions(ctx context.Context, conn *pgx.Conn, own, furthest Positions, all bool) error {
	for _, name := range slices.Sorted(maps.Keys(own)) {
		p := own[name]
		if other, ok := furthest[name]; ok && other.replaces(p) {
			p = other
		} else if !all {
			continue
		}
		_, err := conn.Exec(ctx, `SELECT setval(seqrelid, greatest(seqmin, least(seqmax, $2::bigint)),
			$3::boolean OR CASE WHEN seqincrement > 0 THEN $2::bigint > seqmax ELSE $2::bigint < seqmin END)
			FROM pg_sequence WHERE seqrelid = $1::text::regclass`, name, p.Value, p.Called)
		if err != nil {
			return fmt.Errorf("set sequence %s: %w", name, err)
		}
	}
	return nil
}
