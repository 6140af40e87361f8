package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mtm"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/verify"
)

const repairFromHelp = `With --repair-from N, verify is mtmctl repair with node N in place of the majority: it makes the roles, definitions
and rows of all other nodes equal to those of node N. It gives no node a fresh copy, and breaks no foreign key. Unless
--force is given, it stops before it changes anything if node N is damaged, or if a majority contradicts it.

If the nodes are equal in the end, --repair-from and --clear-incidents clear their incidents, which ends the warning
of status. Both need --node or --dev, and can be repeated after any failure. Further exit codes: 4 stopped,
7 not confirmed. With --dry-run, the exit code is that of the comparison.`

// repairFlags are the flags of repair, and those with which verify changes something.
type repairFlags struct {
	change
	from         int
	clear, force bool

	trust       int
	discardData bool
}

func (r *repairFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().IntVar(&r.from, "repair-from", 0, "ID of the node whose rows are right; the others are changed to match")
	cmd.Flags().BoolVar(&r.force, "force", false, "with --repair-from: also overwrite what a majority agrees on")
	cmd.Flags().BoolVar(&r.clear, "clear-incidents", false, "if the nodes are equal, clear their incidents")
	r.addDestructiveFlags(cmd)
}

// wanted reports whether verify is to change something, and checks that the flags fit.
func (r *repairFlags) wanted(cmd *cobra.Command, f *verifyFlags) (bool, error) {
	switch given := cmd.Flags().Changed("repair-from"); {
	case given && r.from < 1:
		return false, usageError{fmt.Errorf("--repair-from %d: must be the ID of a node", r.from)}
	case !given && r.force:
		return false, usageError{errors.New("--force needs --repair-from")}
	case !given && !r.clear:
		return false, nil
	case len(f.urls) > 0 || f.database != "":
		return false, usageError{errors.New("--repair-from and --clear-incidents work on all of the cluster's databases: use --node or --dev, without --url and --database")}
	}
	return true, nil
}

// fromOneNode is the work of verify --repair-from and --clear-incidents.
func (r *repairer) fromOneNode(ctx context.Context) error {
	if err := r.compare(ctx); err != nil || r.from == 0 {
		return err
	}
	if !r.force {
		if err := r.checkSource(ctx); err != nil {
			return err
		}
	}
	err := r.inPlace(ctx, r.planFromOne)
	if r.result.donor = r.from; !r.result.isHeldUp() {
		r.needsCopy(r.unlike(r.from, r.unmended()))
	}
	r.refuseServers()
	return err
}

func (r *repairer) planFromOne(ctx context.Context) (plan []tableRepair, _ error) {
	for _, t := range r.suspectTables() {
		steps, err := r.planFromSource(ctx, r.from, t)
		if plan = append(plan, steps...); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// checkSource fails if the repair would overwrite what a majority agrees on, or would copy a damaged table.
func (r *repairer) checkSource(ctx context.Context) error {
	source := mtm.NodeID(r.from)
	var wrong []string
	if outvoted, _ := r.outvoted(r.definitions(true)); outvoted.Has(source) {
		wrong = append(wrong, "roles")
	}
	if outvoted, _ := r.outvoted(r.definitions(false)); outvoted.Has(source) {
		wrong = append(wrong, "definitions")
	}
	for _, t := range r.suspectTables() {
		outvoted, _ := r.outvoted(t.rows.Rows)
		if outvoted = outvoted.Union(t.damaged); !outvoted.Has(source) && t.rows.More { // only a vote covers the rows that are not listed
			tally, err := admin.RepairByVote(ctx, r.conn(r.from, t.DatabaseID), admin.Vote{Table: t.Table, DryRun: true}, r.counter())
			if isFatal(ctx, err) {
				return err
			}
			if _, listed := tally.Outvoted[r.from]; listed || err != nil || tally.Distrusted > 0 {
				outvoted = outvoted.With(source)
			}
		}
		if outvoted.Has(source) {
			wrong = append(wrong, "table "+t.String())
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("%w: node %d is damaged, or a majority may contradict it, in: %s. Run mtmctl repair, or add --force",
		admin.ErrPrecheck, r.from, strings.Join(wrong, ", "))
}

// choiceFrom foretells a repair from one node.
func (r *repairer) choiceFrom(source int) verify.Choice {
	return func(nodes []int, _ [][]int64, _ bool) int { return slices.Index(nodes, slices.Index(r.ids, source)) }
}

// planFromSource counts what would change in a table on each node.
func (r *repairer) planFromSource(ctx context.Context, source int, t *suspectTable) (plan []tableRepair, _ error) {
	from := func(dryRun bool) mendFunc {
		return func(ctx context.Context, conn *admin.Conn, progress func(admin.RepairedRows)) (admin.RepairedRows, error) {
			return conn.RepairTable(ctx, admin.RepairRequest{Source: source, Table: t.Table, DryRun: dryRun}, progress)
		}
	}
	unsure := t.rows.More || slices.ContainsFunc(t.rows.Rows, func(d verify.Difference) bool { return d.Undecided })
	for _, id := range r.ids {
		node := mtm.NodeID(id)
		if id == source || !unsure && !r.unlike(source, t.rows.Rows).Union(t.damaged).Has(node) {
			continue
		}
		r.options.Progress("counting the differences of %s on node %d", t, id)
		step := tableRepair{tableName: t.tableName, Node: id, mend: from(false), choice: r.choiceFrom(source), damaged: t.damaged.Has(node)}
		var err error
		if step.RepairedRows, err = from(true)(ctx, r.conn(id, t.DatabaseID), r.counter()); isFatal(ctx, err) {
			return nil, fmt.Errorf("node %d, table %s: %w", id, t, err)
		}
		if err != nil && !t.damaged.Has(node) { // a damaged table may be readable once it is rebuilt
			step.Error = err.Error()
		}
		if step.changesRows() || err != nil || t.damaged.Has(node) {
			plan = append(plan, step)
		}
	}
	return plan, nil
}
