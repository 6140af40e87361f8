package capture

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"mtm"
	"mtm/internal/base/sealed"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

var errOtherKey = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the transaction began before schema mtm was upgraded, or table mtm.said_secret was changed",
	Hint: "The transaction might succeed if retried.",
}

// unseal decrypts m in place. m is a row of mtm.said, the table through which mtm's SQL code passes messages to capture. unseal leaves a row in clear
// text alone, such as any that an older release wrote. It returns false if the row was not encrypted with the database's present key.
func (s *captureStream) unseal(ctx context.Context, m *pgoutput.Logical) (bool, error) {
	prefix, encrypted := strings.CutPrefix(m.Prefix, sealed.Prefix)
	if !encrypted {
		return true, nil
	}
	text, ok := sealed.Open(s.saidKey, m.Content)
	if !ok {
		if err := s.readSaidKey(ctx); err != nil {
			return false, fmt.Errorf("read the key of %s: %w", tableSaid, err)
		}
		text, ok = sealed.Open(s.saidKey, m.Content)
	}
	m.Prefix, m.Content = prefix, text
	return ok, nil
}

// readSaidKey loads the key for the rows of mtm.said into s.saidKey. mtm's SQL code passes messages to capture through that table, and encrypts them
// because other logical decoding clients see the rows too. No key is found while the transaction that creates it is still being streamed.
func (s *captureStream) readSaidKey(ctx context.Context) error {
	rows, err := postgres.Query(ctx, s.lists, "SELECT 1 WHERE pg_catalog.to_regproc('mtm.said_key') IS NOT NULL")
	if err != nil || len(rows) == 0 {
		return err
	}
	if rows, err = postgres.Query(ctx, s.lists, "SELECT pg_catalog.encode(mtm.said_key(), 'hex')"); err != nil {
		return err
	}
	s.saidKey, err = hex.DecodeString(string(rows[0][0]))
	return err
}
