package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/internal/pg/xidskip"
	"mtm/testcluster/devcluster"
)

func newSkipXIDs() *cobra.Command {
	var server xidskip.Server
	var flags change
	var target uint64
	var dev string
	var devNode int
	cmd := &cobra.Command{
		Use: "skip-xids ID", Short: "Move the transaction IDs of a stopped PostgreSQL forward to the cluster's",
		Long: `skip-xids makes the next transaction ID of a server on this machine at least ID, which includes the epoch. With one
writer, a node must have reached the leader's IDs to keep them in order. status, add-node and reinit name the ID.

Stop mtmd and then PostgreSQL first, and run it as root or as PostgreSQL's user. It keeps all data, and may run
VACUUM FREEZE on each database, up to four times. The WAL begins anew: make base backups and standbys of this server
again. It refuses prepared transactions, and replication slots other than mtm's. It can be interrupted and repeated.

Exit codes: 0 done; 1 failure; 2 invalid usage; 4 a prerequisite is not met; 7 not confirmed.`,
		Example: "  mtmctl skip-xids 7516192768 --pg-data /var/lib/postgresql/17/main",
		Args: func(_ *cobra.Command, args []string) (err error) {
			if len(args) == 1 {
				target, err = strconv.ParseUint(args[0], 10, 64)
			}
			if len(args) != 1 || err != nil || (server.Data == "") == (dev == "") {
				return usageError{errors.New("specify one transaction ID, as a decimal number, and either --pg-data or --dev")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if dev != "" {
				var n devcluster.NodeInfo
				n, err = devNodeInfo(cmd, dev, devNode)
				server.Data, server.Bin = n.PgData, n.PgBin
			}
			for _, path := range []*string{&server.Data, &server.Bin, &server.Config} {
				if *path != "" && err == nil {
					*path, err = filepath.Abs(*path)
				}
			}
			if err != nil {
				return err
			}
			return skipXIDs(cmd, flags, server.AsLastStarted(), target)
		},
	}
	flags.addDestructiveFlags(cmd)
	cmd.Flags().StringVar(&server.Data, "pg-data", "", "PostgreSQL's data directory")
	cmd.Flags().StringVar(&server.Bin, "pg-bin", "", "directory of its programs (default: as at its last start)")
	cmd.Flags().StringVar(&server.Config, "pg-config", "", "its postgresql.conf (default: as at its last start)")
	cmd.Flags().StringVar(&dev, "dev", "", "directory of a dev cluster; replaces the --pg flags")
	cmd.Flags().IntVar(&devNode, "dev-node", 1, "node of the dev cluster")
	return cmd
}

func skipXIDs(cmd *cobra.Command, flags change, server xidskip.Server, target uint64) error {
	next, err := server.Check(cmd.Context(), target)
	if err != nil {
		return codedError{err, admin.ErrPrecheck}
	}
	if next < target {
		if flags.dryRun {
			return showDryRun(cmd, fmt.Sprintf("skip the transaction IDs from %d to %d", next, target))
		}
		if err := flags.confirm(cmd, "Standbys and base backups of this server cannot follow. Skip its transaction IDs?"); err != nil {
			return err
		}
		if err := server.To(cmd.Context(), target); err != nil {
			return err
		}
		if next, err = server.Check(cmd.Context(), target); err != nil {
			return err
		}
	}
	return show(cmd, map[string]uint64{"next_xid": next}, func(w io.Writer) { _, _ = fmt.Fprintln(w, "the next transaction ID is", next) })
}
