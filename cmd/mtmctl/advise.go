package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"mtm/cmd/mtmctl/advise"
	"mtm/logrep/conninfo"
)

// adviseConnectWait applies unless the connection string has a connect_timeout.
const adviseConnectWait = 10 * time.Second

func newAdvise() *cobra.Command {
	var url string
	cmd := &cobra.Command{
		Use: "advise", Short: "Name what in a database is refused, or needs one writer or care", Args: noArgs,
		Long: fmt.Sprintf(`advise reads the catalogs of one database, and its statements in pg_stat_statements. The server may be a plain
PostgreSQL before the move, a gateway, or a node's PostgreSQL. It only reads, and any role can run it; to see the
statements of other roles and the background workers it needs pg_monitor, and to count the ids that are left, SELECT
on the sequences. PGPASSWORD and the other libpq variables apply.

Each finding has a kind, a cause, a remedy, its objects, and one of these levels:
  refused            fails in a cluster or is not replicated, also with one writer
  needs one writer   goes wrong with many writers
  needs care         works with many writers, on a condition that the database does not show

The text lists up to %d objects of each kind, and JSON all. Statements are cut to %d characters. The first line gives
the verdict, and says what could not be read.

advise sees only statements that have run since the statistics were reset, and not which of them share a transaction.
It leaves out mtm's own objects and statements, and cannot read functions in C. An extension's routines count only if
they are refused. So do a migration's statements: DDL, table locks and the filling of a column, if they ran only once.

Exit codes: 0 the report was printed, whatever its verdict; 1, 2 and 3 as for other commands.`, advise.MaxListed, advise.MaxStatement),
		Example: "  mtmctl advise --url postgres://db1/shop\n" +
			"  mtmctl advise --url 'host=db1 port=5433 dbname=shop' --output json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if strings.TrimSpace(url) == "" {
				return usageError{errors.New("which database? Specify its connection string with --url")}
			}
			config, err := pgx.ParseConfig(url)
			if err != nil {
				return usageError{fmt.Errorf("--url: %w", conninfo.Hide(err))}
			}
			if config.ConnectTimeout == 0 {
				config.ConnectTimeout = adviseConnectWait
			}
			r, err := advise.Run(cmd.Context(), config)
			if err != nil {
				return err
			}
			return show(cmd, r, func(w io.Writer) { printLines(w, r.Text()) })
		},
	}
	cmd.Flags().StringVar(&url, "url", "", "connection string of the database (required)")
	return cmd
}
