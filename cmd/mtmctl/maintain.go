package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	t "github.com/pganalyze/pg_query_go/v6"
	"github.com/spf13/cobra"

	"mtm/admin/verify"
	"mtm/internal/network/remote"
	"mtm/internal/pg/sqltoken"
	"mtm/logrep/conninfo"
)

type maintainFlags struct {
	verifyFlags
	flags change
	on    []int
}

// maintained is what maintain prints.
type maintained struct {
	Nodes []string `json:"nodes"`
}

func newMaintain() *cobra.Command {
	var f maintainFlags
	cmd := &cobra.Command{
		Use: "maintain STATEMENT", Short: "Run VACUUM or REINDEX on chosen nodes, or on each in turn",
		Long: `maintain runs one VACUUM, REINDEX or CHECKPOINT on one node after the other, and stops at the first error. Those statements
concern only the node that runs them, and with one writer every ordinary session runs on the leader.

It logs in at the gateways, as verify does: PGUSER, PGPASSWORD and the other libpq variables apply.`,
		Example: "  mtmctl maintain 'VACUUM FULL orders' --cert-dir certs --node db1:7433\n" +
			"  mtmctl maintain --on 3 --database shop 'REINDEX INDEX orders_pkey'",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || !staysOnOneNode(args[0]) {
				return usageError{errors.New("specify one VACUUM, REINDEX or CHECKPOINT statement, in quotes")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	f.addFlags(cmd)
	f.flags.addFlags(cmd)
	cmd.Flags().IntSliceVar(&f.on, "on", nil, "IDs of the nodes (default: all)")
	cmd.Flags().StringVar(&f.database, "database", "", "database in which it runs (default: the main database)")
	return withExitCodes(cmd, exitNotReachable)
}

func staysOnOneNode(sql string) bool {
	text, _ := sqltoken.Lex(sql)
	return text.Among(0, t.Token_VACUUM, t.Token_REINDEX, t.Token_CHECKPOINT) && !text.Part(0, len(text.Tokens)-1).Has(';')
}

func (f *maintainFlags) run(cmd *cobra.Command, sql string) error {
	nodes, err := f.sources(cmd.Context())
	if err != nil {
		return err
	}
	var chosen []verify.Source
	for _, id := range f.on {
		at := slices.IndexFunc(nodes, func(s verify.Source) bool { return s.Name == strconv.Itoa(id) })
		if at < 0 {
			return usageError{fmt.Errorf("--on %d: the cluster has no such node", id)}
		}
		chosen = append(chosen, nodes[at])
	}
	if chosen == nil {
		chosen = nodes
	}
	if f.flags.dryRun {
		return showDryRun(cmd, fmt.Sprintf("run %s on %d nodes", sql, len(chosen)))
	}
	var done maintained
	for _, node := range chosen {
		tell := func(text string) { reportProgress(cmd, "node "+node.Name+": "+text) }
		tell(sql)
		if err := runOnNode(cmd.Context(), node.URL, sql, tell); err != nil {
			return fmt.Errorf("node %s: %w", node.Name, err)
		}
		done.Nodes = append(done.Nodes, node.Name)
	}
	return show(cmd, done, func(w io.Writer) { printLine(w, fmt.Sprintf("done on nodes %v", done.Nodes)) })
}

func runOnNode(ctx context.Context, url, sql string, tell func(string)) error {
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		return conninfo.Hide(err)
	}
	cfg.DialFunc, cfg.ConnectTimeout = remote.DialSocket, remote.ConnectWait
	cfg.RuntimeParams["application_name"], cfg.RuntimeParams["mtm.route"] = "mtmctl maintain", "local"
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { tell(n.Severity + ": " + n.Message) }
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return fmt.Errorf("%w: %w", verify.ErrConnect, err)
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return conn.Exec(ctx, sql).Close()
}
