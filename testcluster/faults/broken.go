package faults

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/testcluster/devcluster"
)

// BreakableSQL makes function breakable(int). A table with an index on it cannot be written on a node that Break has broken.
// The function is a user's code, so its failure excludes no node.
const BreakableSQL = `CREATE FUNCTION breakable(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
	DECLARE code text := pg_catalog.pg_read_file('broken', 0, 5, true);
	BEGIN IF code <> '' THEN RAISE 'this node is broken' USING ERRCODE = code; END IF; RETURN n; END $$`

// Break has breakable fail with that SQLSTATE on one node. An empty code mends the node.
func Break(ctx context.Context, dev *devcluster.Cluster, id int, code string) error {
	_, direct := dev.In("").URLs(id)
	conn, err := pgconn.Connect(ctx, direct)
	if err != nil {
		return err
	}
	res, err := conn.Exec(ctx, "SHOW data_directory").ReadAll()
	if err := errors.Join(err, conn.Close(ctx)); err != nil {
		return err
	}
	path := filepath.Join(string(res[0].Rows[0][0]), "broken")
	if code != "" {
		return os.WriteFile(path, []byte(code), 0o644) //nolint:gosec // PostgreSQL may run as another user
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// brokenTable draws a SQLSTATE of any class but those of conflicts.
func brokenTable(ctx context.Context, in *Injector) (string, error) {
	classes := []string{"08", "0A", "22", "23", "25", "38", "42", "53", "54", "58", "F0", "P0", "XX", "ZZ"}
	id, code := in.node(), fmt.Sprintf("%s%03d", classes[in.rng.IntN(len(classes))], in.rng.IntN(1000))
	err := Break(ctx, in.Dev, id, code)
	in.waitOut(ctx)
	return fmt.Sprintf("node %d, SQLSTATE %s", id, code), errors.Join(err, Break(context.WithoutCancel(ctx), in.Dev, id, ""))
}
