package capture

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"mtm/internal/contract/sealed"
	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

var errOtherKey = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the transaction began before schema mtm was upgraded, or table mtm.said_secret was changed",
	Hint: "The transaction might succeed if retried.",
}

// unseal decrypts m in place. m is a row of the table mtm.said, with a message from mtm's SQL code, such as a DDL text, that other decoding clients
// must not read. A row in clear text, as from an older release, is left alone. On false, the key does not fit, and the transaction must be aborted.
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

// readSaidKey loads the key that decrypts the rows of the table mtm.said, in which mtm's SQL code passes messages such as DDL texts to capture. Until
// the transaction that creates the key has committed, it finds none, and leaves s.saidKey unchanged.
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
