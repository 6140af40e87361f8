package main

import (
	"errors"
	"fmt"
	"io"
	"os/user"
	"path/filepath"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/operator/setup"
	"mtm/testcluster/devcluster"
)

// setupResult is what setup and cert bundle print.
type setupResult struct {
	*setup.Plan
	Name    string `json:"name,omitempty"`
	Cluster string `json:"cluster,omitempty"`
	DryRun  bool   `json:"dry_run"`
	Done    bool   `json:"done"`
}

func newSetup() *cobra.Command {
	var o setup.Options
	var c change
	var dev string
	var devNode int
	cmd := &cobra.Command{
		Use: "setup [BUNDLE]", Short: "Prepare this machine and its PostgreSQL as a node, or as the referee",
		Long: `setup prepares the machine on which it runs, as root, from the bundle that "mtmctl cert bundle" made for it.
It installs the certificate and writes mtmd's configuration. For a node, it makes PostgreSQL's settings, mtmd's
role, the database and a line in pg_hba.conf, and restarts PostgreSQL if the settings need it. Then it starts mtmd.
It closes PostgreSQL's own port to ordinary roles, or has it closed when a server that is in use joins a cluster.
On a server that is in use, it derives the gateway's rules from pg_hba.conf, and lists what will behave differently.

It shows each change first, and asks before it changes pg_hba.conf or restarts PostgreSQL. It keeps what is set in
mtmd.toml, sufficient settings of PostgreSQL, and an existing role and database. It can be repeated at any time.
Without a bundle, it completes a machine that has its configuration and certificate.

Exit codes: 0 done, except for what it lists as "to do"; 1 a change failed; 2 invalid usage or bundle;
3 PostgreSQL could not be reached; 4 a prerequisite is not met; 7 not confirmed. After 2, 3, 4 and 7 nothing was changed.`,
		Example: "  mtmctl setup node-1.bundle --dry-run\n  mtmctl setup node-1.bundle --pg-port 5434 --yes",
		Args:    func(cmd *cobra.Command, args []string) error { return noArgs(cmd, args[min(1, len(args)):]) },
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 1 {
				if o.Bundle, err = setup.ReadBundle(args[0]); err != nil {
					return usageError{err}
				}
			}
			if dev != "" {
				if err := useDevNode(cmd, &o, dev, devNode); err != nil {
					return err
				}
			}
			if o.Config, err = filepath.Abs(o.Config); err != nil {
				return err
			}
			m, err := setup.Inspect(cmd.Context(), o)
			if err != nil {
				return setupError(err)
			}
			defer m.Close(cmd.Context())
			return carryOutSetup(cmd, c, setupResult{Plan: m.Plan, Name: m.Name, Cluster: m.Cluster})
		},
	}
	c.addDestructiveFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&o.Config, "config", setup.DefaultConfig, "mtmd's configuration file; certificates go into certs beside it")
	f.StringVar(&o.User, "user", setup.DefaultUser, "system user that runs mtmd; created if missing")
	f.StringVar(&o.Server.Host, "pg-host", "", "PostgreSQL's socket directory (default: as in mtmd.toml, or "+setup.DefaultHost+")")
	f.Uint16Var(&o.Server.Port, "pg-port", 0, fmt.Sprintf("PostgreSQL's port (default: as in mtmd.toml, or %d)", setup.DefaultPort))
	f.StringVar(&o.Server.Superuser, "pg-user", setup.DefaultSuperuser, "superuser that makes the changes; root connects as the system user of that name")
	f.BoolVar(&o.NoRestart, "no-restart", false, "do not restart PostgreSQL or start mtmd; print the commands instead")
	f.Uint64Var(&o.NextXID, "next-xid", 0, "let a new server start at this transaction ID, the cluster's; add-node --dry-run names it")
	f.StringVar(&dev, "dev", "", "directory of a dev cluster; replaces --config, --user and the --pg flags, and implies --no-restart")
	f.IntVar(&devNode, "dev-node", 1, "node of the dev cluster")
	return cmd
}

// useDevNode points o at a node of a dev cluster.
func useDevNode(cmd *cobra.Command, o *setup.Options, dir string, id int) error {
	n, err := devNodeInfo(cmd, dir, id)
	if err != nil {
		return err
	}
	self, err := user.Current()
	if err != nil {
		return err
	}
	direct, err := pgx.ParseConfig(n.PgURL)
	if err != nil {
		return err
	}
	o.Config, o.User, o.NoRestart = n.MtmdConf, self.Username, true
	o.Server = setup.Server{Host: direct.Host, Port: direct.Port, Superuser: direct.User}
	return nil
}

// devNodeInfo finds the node that --dev and --dev-node name.
func devNodeInfo(cmd *cobra.Command, dir string, id int) (devcluster.NodeInfo, error) {
	cluster, err := devcluster.Open(dir)
	if err != nil {
		return devcluster.NodeInfo{}, err
	}
	for _, n := range cluster.Info(cmd.Context()).Nodes {
		if n.ID == id {
			return n, nil
		}
	}
	return devcluster.NodeInfo{}, usageError{fmt.Errorf("--dev-node: no node %d in %s", id, dir)}
}

func newCertBundle() *cobra.Command {
	t := target{needsEachNode: true}
	var site setup.Site
	var c change
	cmd := &cobra.Command{
		Use: "bundle", Short: "Write a file for each machine, with all that mtmctl setup needs there", Args: noArgs,
		Long: `bundle writes node-N.bundle for each node into --cert-dir, and referee.bundle if there is a referee. A bundle holds
the machine's address, certificate and private key, and the password of mtmd's role: copy it only to that machine.

It first creates what the directory lacks: the certificate authority, the certificates, also the one for mtmctl, and
a random password in the file pgpass. It keeps those that exist, so it can be repeated. It contacts no node.

Exit codes: 0 done; 1 failure; 2 invalid usage; 4 the directory does not fit the flags, and nothing was changed.`,
		Example: "  mtmctl cert bundle --cluster shop --cert-dir certs --node 1=db1:7433 --node 2=db2:7433 --referee db3:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if site.Dir = t.certDir; t.dev != "" {
				site.Dir = filepath.Join(t.dev, "certs")
			}
			if site.Dir == "" || t.ca+t.crt+t.key != "" {
				return usageError{errors.New("name the certificates by their directory: use --cert-dir, or set $MTM_CERT_DIR")}
			}
			nodes, err := t.parse()
			if err != nil {
				return err
			}
			site.Nodes = map[int]string{}
			for _, n := range nodes {
				site.Nodes[n.ID] = n.Peer
			}
			if n, err := admin.ParseNode(site.Referee, false); site.Referee != "" && (err != nil || n.ID != 0) {
				return usageError{fmt.Errorf("--referee %q: must be host:port", site.Referee)}
			} else if site.Referee != "" && len(nodes) > 2 {
				return usageError{fmt.Errorf("--referee: a referee is for two nodes, but %d are specified", len(nodes))}
			}
			plan, err := setup.PlanBundles(site)
			if err != nil {
				return setupError(err)
			}
			return carryOutSetup(cmd, c, setupResult{Plan: plan})
		},
	}
	t.addFlags(cmd)
	c.addFlags(cmd)
	cmd.Flags().StringVar(&site.Cluster, "cluster", "", "name of the cluster (default: that of the certificate authority, or mtm)")
	cmd.Flags().StringVar(&site.Database, "database", "", "the main database (default: the name of the cluster)")
	cmd.Flags().StringVar(&site.Referee, "referee", "", "host:port of the referee of a two-node cluster")
	return cmd
}

// codedError is an error with the exit code of another.
type codedError struct {
	error
	like error
}

func (e codedError) Unwrap() []error { return []error{e.error, e.like} }

func setupError(err error) error {
	switch {
	case errors.Is(err, setup.ErrRefused):
		return codedError{err, admin.ErrPrecheck}
	case errors.Is(err, setup.ErrConnect):
		return codedError{err, admin.ErrNotReachable}
	}
	return err
}

// carryOutSetup shows the plan, asks if it must, applies the plan and shows the result.
func carryOutSetup(cmd *cobra.Command, c change, r setupResult) error {
	r.DryRun = c.dryRun
	asks := r.Disrupts() && !c.dryRun && !c.yes
	if outputOf(cmd) != "json" {
		r.printPlan(cmd.OutOrStdout())
	} else if asks {
		r.printPlan(cmd.ErrOrStderr())
	}
	var err error
	if asks {
		err = c.confirm(cmd, "These changes affect PostgreSQL's clients. Make them?")
	}
	if err == nil && !c.dryRun {
		err = r.Apply(cmd.Context(), func(line string) { reportProgress(cmd, line) })
		r.Done = err == nil
	}
	return errors.Join(err, show(cmd, r, r.printOutcome))
}

func (r setupResult) printPlan(w io.Writer) {
	for _, c := range r.Changes {
		_, _ = fmt.Fprintf(w, "%s: %s\n", c.Target, c.Detail)
		for _, line := range c.Lines {
			_, _ = fmt.Fprintf(w, "  + %s\n", line)
		}
	}
	for _, kept := range r.Kept {
		_, _ = fmt.Fprintf(w, "kept: %s\n", kept)
	}
	for _, difference := range r.Differences {
		_, _ = fmt.Fprintf(w, "will differ: %s\n", difference)
	}
}

func (r setupResult) printOutcome(w io.Writer) {
	if !r.DryRun && !r.Done {
		return
	}
	for _, todo := range r.Todo {
		_, _ = fmt.Fprintf(w, "to do: %s\n", todo)
	}
	switch {
	case len(r.Changes) == 0:
		_, _ = fmt.Fprintln(w, "nothing to change")
	case r.DryRun:
		_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
	case r.Name != "" && len(r.Todo) == 0:
		_, _ = fmt.Fprintf(w, "%s of cluster %q is set up\n", r.Name, r.Cluster)
	}
}
