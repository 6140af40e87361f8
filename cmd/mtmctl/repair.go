package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"mtm"
	"mtm/internal/operator/admin"
	"mtm/internal/operator/verify"
)

const repairHelp = `With --repair-from N, verify makes the rows that differ equal to those of node N, on all other nodes. It shows the
differences and what it would change, asks, repairs, and compares again. Clients may keep writing: their writes to a
table wait while a batch of it is repaired. No trigger fires. Roles are repaired too, but none is dropped. Other
definitions are not repaired: use reinit for those.

If the nodes are equal in the end, --repair-from and --clear-incidents clear their incidents, which ends the warning
of status. Both need --node or --dev, and can be repeated after any failure. Further exit codes: 7 not confirmed.
With --dry-run, the exit code is that of the comparison.`

// repairFlags are the flags with which verify changes something.
type repairFlags struct {
	change
	from  int
	clear bool
}

func (r *repairFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().IntVar(&r.from, "repair-from", 0, "ID of the node whose rows are right; the others are changed to match")
	cmd.Flags().BoolVar(&r.clear, "clear-incidents", false, "if the nodes are equal, clear their incidents")
	r.addDestructiveFlags(cmd)
}

// wanted reports whether verify is to change something, and checks that the flags fit.
func (r *repairFlags) wanted(cmd *cobra.Command, f *verifyFlags) (bool, error) {
	switch given := cmd.Flags().Changed("repair-from"); {
	case given && r.from < 1:
		return false, usageError{fmt.Errorf("--repair-from %d: must be the ID of a node", r.from)}
	case !given && !r.clear:
		return false, nil
	case len(f.urls) > 0 || f.database != "":
		return false, usageError{errors.New("--repair-from and --clear-incidents work on all of the cluster's databases: use --node or --dev, without --url and --database")}
	}
	return true, nil
}

// tableRepair is what is changed in one table on one node.
type tableRepair struct {
	Table string `json:"table"`
	Node  int    `json:"node"`
	admin.RepairedRows
	Error string `json:"error,omitempty"`

	// Beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`
}

// repairResult is the last comparison, and what was changed before and after it. With DryRun, nothing was.
type repairResult struct {
	*verify.Result
	RepairFrom       int           `json:"repair_from,omitempty"`
	DryRun           bool          `json:"dry_run"`
	Repairs          []tableRepair `json:"repairs"`
	IncidentsCleared []int         `json:"incidents_cleared"` // nodes
	IncidentsLeft    []int         `json:"incidents_left"`    // nodes that have had one since the comparison began
	Reinit           []int         `json:"reinit"`            // nodes whose definitions differ from those of RepairFrom
	RolesRepaired    bool          `json:"roles_repaired"`
}

// repairer is one run of verify that may change something.
type repairer struct {
	repairFlags
	cmd     *cobra.Command
	sources []verify.Source
	options verify.Options
	ids     []int // in the order of sources
	conns   map[int]*admin.Conn
	seen    map[int]admin.Incidents // before the last comparison
	result  repairResult
}

func (f *verifyFlags) repair(cmd *cobra.Command, sources []verify.Source, o verify.Options) error {
	r := &repairer{repairFlags: f.fix, cmd: cmd, sources: sources, options: o, seen: map[int]admin.Incidents{}}
	r.result = repairResult{RepairFrom: r.from, DryRun: r.dryRun, Repairs: []tableRepair{}, IncidentsCleared: []int{}, IncidentsLeft: []int{}, Reinit: []int{}}
	for _, s := range sources {
		id, err := strconv.Atoi(s.Name)
		if err != nil {
			return err
		}
		r.ids = append(r.ids, id)
	}
	if r.from != 0 && !slices.Contains(r.ids, r.from) {
		return usageError{fmt.Errorf("--repair-from %d: the nodes to compare are %s", r.from, ids(r.ids))}
	}
	defer f.close()
	var err error
	if r.conns, err = f.connsOf(cmd.Context(), r.ids); err != nil {
		return err
	}
	err = r.run(cmd.Context())
	if r.result.Result == nil || errors.Is(err, errDeclined) {
		return err
	}
	if shown := show(cmd, r.result, r.result.text); err != nil || shown != nil {
		return errors.Join(err, shown)
	}
	return verdictOf(r.result.Result)
}

// connsOf connects to nodes. The address of one that --node does not give is taken from the others.
func (t *target) connsOf(ctx context.Context, wanted []int) (map[int]*admin.Conn, error) {
	given, err := t.open()
	if err != nil {
		return nil, err
	}
	files, err := t.files()
	if err != nil {
		return nil, err
	}
	known := slices.Clone(given)
	conns := map[int]*admin.Conn{}
	for _, id := range wanted {
		find := func() int { return slices.IndexFunc(known, func(n admin.Node) bool { return n.ID == id }) }
		for ; find() < 0 && len(given) > 0; given = given[1:] {
			var members []admin.Node
			err = ask(ctx, given[0], "nodes", &members)
			known = append(known, members...)
		}
		if find() < 0 {
			return nil, errors.Join(fmt.Errorf("the address of node %d is unknown: specify it with --node", id), err)
		}
		if conns[id], err = admin.Dial(known[find()].Peer, id, files); err != nil {
			return nil, err
		}
		t.connections = append(t.connections, conns[id])
	}
	return conns, nil
}

func (r *repairer) run(ctx context.Context) error {
	if err := r.compare(ctx); err != nil {
		return err
	}
	if r.from != 0 && slices.ContainsFunc(r.result.Definitions, verify.Difference.OfRoles) { // first: large objects name them
		if err := r.repairRoles(ctx); err != nil {
			return err
		}
	}
	if r.from != 0 && len(r.result.Differing) > 0 {
		if err := r.repairRows(ctx); err != nil {
			return err
		}
	}
	if !r.result.Equal {
		return nil
	}
	return r.clearIncidents(ctx)
}

// compare reads the incidents first: a later one may concern a table that is compared already.
func (r *repairer) compare(ctx context.Context) error {
	for _, id := range r.ids {
		call, cancel := context.WithTimeout(ctx, askWait)
		seen, err := r.conns[id].Incidents(call)
		cancel()
		if err != nil {
			return fmt.Errorf("node %d: %w", id, err)
		}
		r.seen[id] = seen
	}
	compared, err := verify.RunAll(ctx, r.sources, r.options)
	if err != nil {
		return err
	}
	r.result.Result, r.result.Reinit = compared, []int{}
	source := slices.Index(r.ids, r.from)
	for i, id := range r.ids {
		if source >= 0 && slices.ContainsFunc(compared.Definitions, func(d verify.Difference) bool {
			return !d.Undecided && !d.OfRoles() && d.On[i] != d.On[source]
		}) {
			r.result.Reinit = append(r.result.Reinit, id)
		}
	}
	return nil
}

// repairRoles asks, has the source send its roles to all nodes, and compares again.
func (r *repairer) repairRoles(ctx context.Context) error {
	if r.dryRun {
		r.result.RolesRepaired = true
		return nil
	}
	if !r.yes {
		verifyText(r.cmd.ErrOrStderr(), r.result.Result)
	}
	if err := r.confirm(r.cmd, fmt.Sprintf("Change the roles and passwords of all nodes to match node %d?", r.from)); err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := r.conns[r.from].Call(call, "repair_roles", nil, nil); err != nil {
		return fmt.Errorf("node %d could not repair the roles: %w", r.from, err)
	}
	r.result.RolesRepaired = true
	return r.compare(ctx)
}

// repairRows plans, asks, repairs, and compares again.
func (r *repairer) repairRows(ctx context.Context) error {
	var plan []tableRepair
	source := slices.Index(r.ids, r.from)
	for _, t := range r.result.Differing {
		for i, id := range r.ids {
			if i == source || !t.More && !slices.ContainsFunc(t.Rows, func(d verify.Difference) bool { return d.Undecided || d.On[i] != d.On[source] }) {
				continue
			}
			step, err := r.repairTable(ctx, tableRepair{Table: t.Name, Node: id, Database: t.Database, DatabaseID: t.DatabaseID}, true)
			if err != nil {
				return err
			}
			if step.RepairedRows != (admin.RepairedRows{}) || step.Error != "" {
				plan = append(plan, step)
			}
		}
	}
	if r.dryRun || !slices.ContainsFunc(plan, func(step tableRepair) bool { return step.Error == "" }) {
		r.result.Repairs = append(r.result.Repairs, plan...)
		return nil
	}
	if !r.yes {
		verifyText(r.cmd.ErrOrStderr(), r.result.Result)
		repairsText(r.cmd.ErrOrStderr(), plan, true)
	}
	if err := r.confirm(r.cmd, fmt.Sprintf("Change these rows to match node %d? Their present values are lost.", r.from)); err != nil {
		return err
	}
	for _, step := range plan {
		var err error
		if step.Error == "" {
			step, err = r.repairTable(ctx, step, false)
		}
		if r.result.Repairs = append(r.result.Repairs, step); err != nil {
			return err
		}
	}
	return r.compare(ctx)
}

// repairTable returns an error only if it would be the same for the next table.
func (r *repairer) repairTable(ctx context.Context, step tableRepair, dryRun bool) (tableRepair, error) {
	table, id := step.Table+inDatabase(step.Database), step.Node
	tell, doing := r.options.Progress, "repairing"
	if tell == nil {
		tell = func(string, ...any) {}
	}
	if dryRun {
		doing = "counting the differences of"
	}
	tell("%s %s on node %d", doing, table, id)
	told := time.Now()
	conn := admin.In(r.conns[id], step.DatabaseID)
	defer admin.In(conn, mtm.HomeDatabase)
	rows, err := conn.RepairTable(ctx, admin.RepairRequest{Source: r.from, Table: step.Table, DryRun: dryRun}, func(n admin.RepairedRows) {
		if time.Since(told) > time.Second {
			told = time.Now()
			tell("  %d rows so far", n.Inserted+n.Updated+n.Deleted)
		}
	})
	if step.RepairedRows = rows; err != nil {
		step.Error = err.Error()
		if ctx.Err() != nil || errors.Is(err, admin.ErrNotReachable) {
			return step, fmt.Errorf("node %d, table %s: %w", id, table, err)
		}
	}
	return step, nil
}

func (r *repairer) clearIncidents(ctx context.Context) error {
	for _, id := range r.ids {
		seen := r.seen[id]
		if !r.dryRun {
			call, cancel := context.WithTimeout(ctx, askWait)
			now, err := r.conns[id].ClearIncidents(call, seen)
			cancel()
			if err != nil {
				return fmt.Errorf("node %d: %w", id, err)
			}
			if now.Total > now.Cleared {
				r.result.IncidentsLeft = append(r.result.IncidentsLeft, id)
				continue
			}
		}
		if seen.Total > seen.Cleared {
			r.result.IncidentsCleared = append(r.result.IncidentsCleared, id)
		}
	}
	return nil
}

func (r repairResult) text(w io.Writer) {
	if !r.DryRun {
		repairsText(w, r.Repairs, false)
	}
	verifyText(w, r.Result)
	cleared := "its incidents are cleared"
	if r.DryRun {
		repairsText(w, r.Repairs, true)
		cleared = "its incidents would be cleared"
	}
	switch {
	case r.RolesRepaired && r.DryRun:
		_, _ = fmt.Fprintf(w, "roles would be changed to match node %d\n", r.RepairFrom)
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, verify.Difference.OfRoles):
		_, _ = fmt.Fprintf(w, "roles were changed to match node %d. A role that it lacks stays: drop that on a direct connection, or repair from its node\n", r.RepairFrom)
	case r.RolesRepaired:
		_, _ = fmt.Fprintf(w, "roles were changed to match node %d\n", r.RepairFrom)
	}
	for _, id := range r.Reinit {
		_, _ = fmt.Fprintf(w, "node %d: its definitions differ from those of node %d, and are not repaired: run mtmctl reinit %[1]d --donor %[2]d\n", id, r.RepairFrom)
	}
	for _, id := range r.IncidentsCleared {
		_, _ = fmt.Fprintf(w, "node %d: %s\n", id, cleared)
	}
	for _, id := range r.IncidentsLeft {
		_, _ = fmt.Fprintf(w, "node %d: another write bypassed its gateway during the comparison: stop that client, and repeat the command\n", id)
	}
	if r.DryRun {
		_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
	}
}

func repairsText(w io.Writer, repairs []tableRepair, planned bool) {
	format := "node %d, table %s: %d inserted, %d updated, %d deleted\n"
	if planned {
		format = "node %d, table %s: %d to insert, %d to update, %d to delete\n"
	}
	for _, t := range repairs {
		if t.Error == "" || t.RepairedRows != (admin.RepairedRows{}) {
			_, _ = fmt.Fprintf(w, format, t.Node, t.Table+inDatabase(t.Database), t.Inserted, t.Updated, t.Deleted)
		}
		if t.Error != "" {
			_, _ = fmt.Fprintf(w, "node %d, table %s: not repaired: %s\n", t.Node, t.Table+inDatabase(t.Database), t.Error)
		}
	}
}
