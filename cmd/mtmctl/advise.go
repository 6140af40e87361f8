package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"mtm/logrep/conninfo"
	"mtm/operator/advise"
)

// adviseConnectWait applies unless the connection string has a connect_timeout.
const adviseConnectWait = 10 * time.Second

func newAdvise() *cobra.Command {
	var url string
	cmd := &cobra.Command{
		Use: "advise", Short: "Say what a database's application needs to run in a cluster", Args: noArgs,
		Long: fmt.Sprintf(`advise reads the catalogs of one database, and its statements in pg_stat_statements. The server may be a plain
PostgreSQL before the move, a gateway, or a node's PostgreSQL. It only reads, and any role can run it; to see the
statements of other roles and the background workers it needs pg_monitor, to count the ids that are left, SELECT on
the sequences, and to tell large objects from other OIDs, SELECT on the tables with such columns. PGPASSWORD and the
other libpq variables apply.

The first line begins with one of four verdicts, which JSON has in the field conclusion, and says what could not be read:
  Runs unchanged       runs_unchanged     with many writers
  Needs this setting   needs_setting      with many writers, after the statement that follows (in JSON: setting)
  Needs one writer     needs_one_writer   goes wrong with many writers
  Cannot run           cannot_run         something is refused or not replicated, also with one writer

Each finding has a kind, a cause, a remedy, its objects, and a level: refused, needs one writer, needs a setting, or
needs care. The gravest level decides the verdict, and needs care leaves it at Runs unchanged. The text lists up to %d
objects of each kind, and JSON all. Statements are cut to %d characters.

advise sees only statements that have run since the statistics were reset, and not which of them share a transaction.
It leaves out mtm's own objects and statements, temporary tables, and an extension's routines that nothing calls. It
cannot read functions in C. A migration's statements count only if they are refused: DDL, table locks and the filling
of a column, if they ran only once.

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
