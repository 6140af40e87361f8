package advise

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/sql/obstacle"
)

// ErrConnect is wrapped by the error of Run if the server could not be reached, or refused the login.
var ErrConnect = errors.New("cannot connect")

// With this search_path no name resolves to a user's object, and the server qualifies every name that it prints.
// Printing a definition locks its table, so lock_timeout keeps a migration from holding the command forever.
const begin = `BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL search_path = pg_catalog, pg_temp;
	SET LOCAL standard_conforming_strings = on; SET LOCAL quote_all_identifiers = off; SET LOCAL jit = off; SET LOCAL lock_timeout = '30s'`

// Run connects to one database, and reports on it. The server may be a plain one, a gateway, or a node's PostgreSQL.
func Run(ctx context.Context, config *pgx.ConnConfig) (*Report, error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConnect, err)
	}
	defer func() { _ = conn.Close(ctx) }()
	s := survey{objects: map[Kind]*objects{}, routines: map[string]bool{}, tables: tables{map[string]bool{}, map[string]bool{}}}
	if err := s.read(ctx, conn); err != nil {
		return nil, fmt.Errorf("reading the database: %w", err)
	}
	return s.report(), nil
}

func (s *survey) read(ctx context.Context, conn *pgx.Conn) error {
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: begin})
	if err != nil {
		return err
	}
	for _, step := range []func(context.Context, pgx.Tx) error{s.readNode, s.readServerIsolation, s.readObstacles, s.readCatalog, s.readOIDDependent, s.readActivity, s.readRecorded} {
		if err := step(ctx, tx); err != nil {
			return err
		}
	}
	if err := tx.Rollback(ctx); err != nil {
		return err
	}
	if err := s.readOIDColumns(ctx, conn); err != nil {
		return err
	}
	found, err := obstacle.ReadIDs(ctx, conn, s.onNode())
	s.addObstacles(found)
	return err
}
