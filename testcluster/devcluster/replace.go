package devcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// ReplacePostgres deletes the data of a node's stopped PostgreSQL, and creates an empty server in its place, without the cluster's
// database. bin is the directory of the new server's programs; empty: that of the old one. The server is not started.
func (c *Cluster) ReplacePostgres(ctx context.Context, id int, bin string) error {
	return c.change(ctx, id, Postgres, func(n *node) (err error) {
		if n.Postgres.Alive() {
			return fmt.Errorf("node %d: stop its PostgreSQL first", id)
		}
		if bin == "" {
			bin = n.PgBin
		}
		if bin, err = filepath.Abs(bin); err != nil {
			return err
		}
		version, major, err := pgVersion(ctx, bin, c.cred)
		if err != nil {
			return err
		}
		if err := os.RemoveAll(n.PgData); err != nil {
			return err
		}
		n.PgBin, n.PgVersion, n.PgMajor = bin, version, major
		if err := n.initdb(ctx, c.st.Template.options(id), c.cred); err != nil {
			return err
		}
		return c.skipXIDs(ctx, n)
	})
}
