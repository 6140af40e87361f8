package verify

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

const (
	// keepersSQL gives mtmd's role, which owns schema mtm, and whether passwords can be read.
	keepersSQL = `SELECT coalesce((SELECT pg_get_userbyid(nspowner)::text FROM pg_namespace WHERE nspname = 'mtm'), ''), has_table_privilege('pg_authid', 'SELECT')`

	passwordsSQL = `SELECT format('%I', rolname), CASE WHEN starts_with(rolpassword, 'md5') THEN 'MD5 ' ELSE 'SCRAM ' END
		|| left(encode(sha256(convert_to(rolpassword, 'UTF8')), 'hex'), 8) FROM pg_authid WHERE rolpassword IS NOT NULL AND rolname <> ALL ($1::text[])`
)

// passwords gives a function that adds digests of the stored passwords to a node's definitions. Each has a salt, so those of mtmd's role,
// and those of a server outside of the cluster, would differ although they are the same.
func (v *verifier) passwords(ctx context.Context) (add func(node int, to map[string]reading) error, err error) {
	keepers, readable := make([]string, len(v.conns)), make([]bool, len(v.conns))
	if err := v.each(func(i int) error { return v.conns[i].QueryRow(ctx, keepersSQL).Scan(&keepers[i], &readable[i]) }); err != nil {
		return nil, err
	}
	if slices.Contains(keepers, "") || slices.Contains(readable, false) {
		v.Progress("passwords are not compared: that needs nodes of a cluster, and a role that can read pg_authid")
		return func(int, map[string]reading) error { return nil }, nil
	}
	return func(node int, to map[string]reading) error {
		rows, _ := v.conns[node].Query(ctx, passwordsSQL, keepers)
		passwords, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Role, Digest string }])
		for _, p := range passwords {
			to[kindPassword+"\x00"+p.Role] = reading{version: "=" + p.Digest, text: p.Digest}
		}
		return err
	}, nil
}
