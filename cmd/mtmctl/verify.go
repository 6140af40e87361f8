package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/verify"
	"mtm/internal/text/units"
	"mtm/logrep/conninfo"
	"mtm/operator/repairer"
	"mtm/sql/schema"
	"mtm/testcluster/devcluster"
)

var (
	errDiffer    = errors.New("nodes differ")
	errUndecided = errors.New("no difference was confirmed, but some data kept changing and could not be compared: try again with a longer --settle, or under less load")
)

// verifyFlags are what verify takes besides the flags of target.
type verifyFlags struct {
	target
	urls     []string
	skip     []string
	database string
	settle   time.Duration
	rows     int
	quiet    bool
	fix      repairFlags

	skipIndexes bool
}

func newVerify() *cobra.Command {
	var f verifyFlags
	cmd := &cobra.Command{
		Use: "verify", Short: "Compare definitions and rows across nodes, while they are in use", Args: noArgs,
		Long: `verify compares a database across all nodes: its owner and settings, all object definitions, and the rows of all
replicated tables, by key. By default it only reads, and clients may keep writing: a difference is rechecked until
it disappears or has persisted for --settle. Each differing row is printed with its value on each node.

It also checks each node for pages that it cannot read, rows that their index or partition does not find, index entries
that lead to other rows (also by amcheck, if that is installed), duplicate keys, and sequences behind their columns.
Each finding names its repair, and counts as a difference unless it is a warning.

Select the nodes in one of three ways. PGUSER, PGPASSWORD and the other libpq variables apply.
  --url                   once per node; works with any PostgreSQL server
  --dev                   connects directly to each PostgreSQL of a dev cluster
  --node and --cert-dir   one node is enough; it supplies the gateway addresses of the others

Not compared: unlogged and temporary tables, sequence values and increments, mtmd's password, tablespaces, schema mtm.
User objects in schema mtm are not replicated: each is listed, and counts as a difference.
Large objects show as the tables pg_largeobject and pg_largeobject_metadata. Only a superuser can read the first.

Exit codes: 0 equal, 5 different, 6 undecided because data kept changing; 1, 2 and 3 as for other commands.

` + repairFromHelp,
		Example: "  mtmctl verify --cert-dir certs --node db1:7433\n" +
			"  mtmctl verify --url postgres://db1/shop --url postgres://db2/shop --url postgres://db3/shop\n" +
			"  mtmctl verify --repair-from 1 --dry-run\n" +
			"  mtmctl verify --dev /tmp/dc --database regression",
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	f.addComparing(cmd)
	fl := cmd.Flags()
	fl.StringArrayVar(&f.urls, "url", nil, "connection string of a node's PostgreSQL; repeatable; replaces --node and --dev")
	fl.StringVar(&f.database, "database", "", "database to compare (default: that of the connection strings, and if that is a main database, all replicated ones)")
	fl.BoolVar(&f.skipIndexes, "skip-indexes", false, "do not check indexes and partitions, which reads a table once more for each")
	f.fix.addTo(cmd)
	return cmd
}

// addComparing adds the flags that verify and repair share.
func (f *verifyFlags) addComparing(cmd *cobra.Command) {
	f.addFlags(cmd)
	fl := cmd.Flags()
	fl.StringArrayVar(&f.skip, "skip", nil, "ID of a node to skip; repeatable")
	fl.DurationVar(&f.settle, "settle", 5*time.Second, "how long a difference must persist to be reported")
	fl.IntVar(&f.rows, "max-rows", 10000, "maximum number of differing rows to recheck and print per table")
	fl.BoolVar(&f.quiet, "quiet", false, "do not print progress")
}

// comparison gives the nodes to compare, and how.
func (f *verifyFlags) comparison(cmd *cobra.Command) ([]verify.Source, verify.Options, error) {
	o := verify.Options{Settle: f.settle, Rows: f.rows, SkipIndexes: f.skipIndexes, Progress: func(string, ...any) {}}
	if !f.quiet {
		o.Progress = progress(cmd)
	}
	if f.settle <= 0 || f.rows <= 0 {
		return nil, o, usageError{errors.New("--settle and --max-rows must be more than 0")}
	}
	sources, err := f.sources(cmd.Context())
	if err == nil && len(sources) < 2 {
		err = usageError{errors.New("there must be at least two nodes to compare")}
	}
	return sources, o, err
}

func (f *verifyFlags) run(cmd *cobra.Command) error {
	repair, err := f.fix.wanted(cmd, f)
	if err != nil {
		return err
	}
	if repair {
		return f.repair(cmd, repairer.FromOneNode)
	}
	sources, o, err := f.comparison(cmd)
	if err != nil {
		return err
	}
	r, err := verify.RunAll(cmd.Context(), sources, o)
	if err != nil {
		return err
	}
	if err := show(cmd, r, func(w io.Writer) { verifyText(w, r) }); err != nil {
		return err
	}
	return verdictOf(r)
}

// verdictOf is the error that gives a comparison its exit code.
func verdictOf(r *verify.Result) error {
	switch {
	case r.Equal:
		return nil
	case r.Undecided():
		return errUndecided
	}
	return errDiffer
}

// sources are the nodes to compare.
func (f *verifyFlags) sources(ctx context.Context) (all []verify.Source, err error) {
	switch {
	case len(f.urls) > 0:
		for i, u := range f.urls {
			all = append(all, verify.Source{Name: strconv.Itoa(i + 1), URL: u})
		}
	case f.dev != "":
		all, err = f.devSources(ctx)
	default:
		all, err = f.memberSources(ctx)
	}
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(s verify.Source) bool { return slices.Contains(f.skip, s.Name) })
	for i := range all {
		if all[i].URL, err = conninfo.WithDatabase(all[i].URL, f.database); err != nil {
			return nil, usageError{fmt.Errorf("node %s: %w", all[i].Name, err)}
		}
	}
	return all, nil
}

func (f *verifyFlags) devSources(ctx context.Context) (all []verify.Source, err error) {
	c, err := devcluster.Open(f.dev)
	if err != nil {
		return nil, err
	}
	for _, n := range c.Info(ctx).Nodes {
		all = append(all, verify.Source{Name: strconv.Itoa(n.ID), URL: n.PgURL})
	}
	return all, nil
}

// memberSources asks the given nodes, in turn, until one tells the addresses of all.
func (f *verifyFlags) memberSources(ctx context.Context) (all []verify.Source, err error) {
	nodes, err := f.open()
	if err != nil {
		return nil, err
	}
	defer f.close()
	var failed error
	for _, n := range nodes {
		var rows []struct {
			ID       int    `json:"id"`
			Conninfo string `json:"conninfo"`
		}
		if err := ask(ctx, n, "nodes", &rows); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		for _, row := range rows {
			if row.Conninfo == "" {
				return nil, fmt.Errorf("node %d has no connection string for node %d: specify --url for each node", n.ID, row.ID)
			}
			all = append(all, verify.Source{Name: strconv.Itoa(row.ID), URL: row.Conninfo})
		}
		return all, nil
	}
	return nil, failed
}

// ask calls a method that answers a list of objects, bare or as the member "nodes".
func ask(ctx context.Context, n admin.Node, method string, to any) error {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	var raw json.RawMessage
	if err := n.Admin.Call(ctx, method, nil, &raw); err != nil {
		return err
	}
	var wrapped struct {
		Nodes json.RawMessage `json:"nodes"`
	}
	if json.Unmarshal(raw, &wrapped) == nil && wrapped.Nodes != nil {
		raw = wrapped.Nodes
	}
	return json.Unmarshal(raw, to)
}

func verifyText(w io.Writer, r *verify.Result) {
	for _, d := range r.Definitions {
		differenceText(w, "", r.Nodes, d)
	}
	for _, t := range r.Differing {
		more := ""
		if t.More {
			more = "at least "
		}
		fmt.Fprintf(w, "table %s%s: %s%s\n", t.Name, verify.InDatabase(t.Database), more, units.Counted(len(t.Rows), "row differs", "rows differ"))
		for _, d := range t.Rows {
			differenceText(w, "  ", r.Nodes, d)
		}
	}
	for _, m := range r.Misplaced {
		fmt.Fprintf(w, "user object in schema mtm, not replicated: %s (on nodes %s)\n", m.Name, strings.Join(m.Nodes, ", "))
	}
	if len(r.Misplaced) > 0 {
		fmt.Fprintln(w, schema.UserObjectsFix)
	}
	for _, f := range r.Findings {
		findingText(w, r.Nodes, f)
	}
	verdict := "equal"
	switch {
	case r.Equal:
	case r.Undecided():
		verdict = "not decided"
	default:
		verdict = "different"
	}
	fmt.Fprintf(w, "%d nodes, %s, %s: %s\n", len(r.Nodes), units.Count(r.Tables, "table"), units.Count(r.Rows, "row"), verdict)
}

func findingText(w io.Writer, nodes []string, f verify.Finding) {
	level := "damage"
	if f.Warning {
		level = "warning"
	}
	_, _ = fmt.Fprintf(w, "%s: %s: %s%s\n", level, f.Kind, f.Name, verify.InDatabase(f.Database))
	for i, on := range f.On {
		if on != "" {
			_, _ = fmt.Fprintf(w, "  node %s: %s\n", nodes[i], on)
		}
	}
	_, _ = fmt.Fprintf(w, "  repair: %s\n", f.Repair)
}

func differenceText(w io.Writer, indent string, nodes []string, d verify.Difference) {
	note := ""
	if d.Undecided {
		note = " (not decided: it kept changing)"
	}
	if d.Kind == verify.LargeObjects {
		note = " (not decided)"
	}
	fmt.Fprintf(w, "%s%s %s%s\n", indent, d.Kind, d.Name, verify.InDatabase(d.Database)+note)
	for i, on := range d.On {
		if on == "" {
			on = "(none)"
		}
		fmt.Fprintf(w, "%s  node %s: %s\n", indent, nodes[i], on)
	}
}
