package obstacle

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/contract/seqcolumn"
)

//go:embed ids.sql
var idsSQL string

const (
	steps      = "WITH RECURSIVE steps (seqrelid, seqcycle, stride, increment, start, low, high) AS (SELECT seqrelid, seqcycle, "
	plainSteps = steps + "16.0 * seqincrement, seqincrement, seqstart, seqmin, seqmax FROM pg_sequence)\n"
	nodeSteps  = steps + `coalesce(set_increment, seqincrement)::numeric, coalesce(user_increment, seqincrement), coalesce(user_start, seqstart),
		coalesce(user_min, seqmin), coalesce(user_max, seqmax) FROM pg_sequence LEFT JOIN mtm.sequences ON seqid = seqrelid AND stepped)`

	// As in pg_dump, a view or policy that takes the place of a sequence meanwhile is not run.
	begin = `BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL search_path = pg_catalog, pg_temp;
		SET LOCAL quote_all_identifiers = off; SET LOCAL jit = off; SET LOCAL lock_timeout = '2s'; SET LOCAL row_security = off;
		SELECT set_config(name, 'view, foreign-table', true) FROM pg_settings WHERE name = 'restrict_nonsystem_relation_kind'`

	maxLocked = 100 // sequences that one transaction reads

	// A sequence is reported if it has fewer ids left than it has given; always below fewIDs, and never above manyIDs.
	fewIDs, manyIDs = 1e6, 1e9
)

// sequence is a row of ids.sql.
type sequence struct {
	Name                            string
	Readable                        bool
	BoundBy                         string
	Increment, Stride, Start, Bound float64
}

// ReadIDs finds IDsRunOut and UnreadSequence, in transactions of its own. onNode says that the database has mtm's schema.
func ReadIDs(ctx context.Context, conn *pgx.Conn, onNode bool) (found []Object, _ error) {
	with := plainSteps
	if onNode {
		with = nodeSteps
	}
	all, err := query(ctx, conn, with+strings.Replace(idsSQL, ":links", seqcolumn.Links, 1), pgx.RowToStructByPos[sequence])
	if err != nil {
		return nil, fmt.Errorf("list the sequences: %w", err)
	}
	for some := range slices.Chunk(all, maxLocked) {
		positions, err := readPositions(ctx, conn, some)
		if _, refused := errors.AsType[*pgconn.PgError](err); refused { // one is locked or gone
			positions = make([]*float64, len(some))
		} else if err != nil {
			return nil, fmt.Errorf("read the sequences: %w", err)
		}
		for i, s := range some {
			found = append(found, s.judge(positions[i])...)
		}
	}
	return found, nil
}

// readPositions reads sequences as tables: pg_sequence_last_value gives nothing after RESTART, and counts as a use in a cluster.
func readPositions(ctx context.Context, conn *pgx.Conn, some []sequence) ([]*float64, error) {
	positions, into, values := make([]*float64, len(some)), make([]any, len(some)), make([]string, len(some))
	for i, s := range some {
		if into[i], values[i] = &positions[i], "NULL::int8"; s.Readable {
			values[i] = "(SELECT last_value FROM " + s.Name + ")"
		}
	}
	_, err := query(ctx, conn, "SELECT "+strings.Join(values, ", ")+" AS "+Mark, func(row pgx.CollectableRow) (bool, error) { return true, row.Scan(into...) })
	return positions, err
}

// judge takes a sequence whose position is not known to be at its start.
func (s sequence) judge(position *float64) []Object {
	at := *cmp.Or(position, &s.Start)
	room := max(0, s.Bound-at*math.Copysign(1, s.Increment))
	given := max(at/s.Increment, (at-s.Start)/s.Increment)
	switch left := math.Floor(room / s.Stride); {
	case left/2 < min(max(given, fewIDs), manyIDs): // nodes that take turns skip up to every other one
		return []Object{{IDsRunOut, "sequence", fmt.Sprintf("%s with at most %.0f ids left for %s", s.Name, left, s.BoundBy)}}
	case position == nil && left < manyIDs:
		return []Object{{UnreadSequence, "sequence", s.Name}}
	}
	return nil
}

func query[T any](ctx context.Context, conn *pgx.Conn, sql string, scan pgx.RowToFunc[T]) ([]T, error) {
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: begin})
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback(ctx) }()
	rows, _ := tx.Query(ctx, sql, pgx.QueryExecModeExec) // CollectRows returns the error
	return pgx.CollectRows(rows, scan)
}
