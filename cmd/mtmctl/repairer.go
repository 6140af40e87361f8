package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"mtm"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/verify"
)

// repairer is one run of repair, or of a verify that may change something.
type repairer struct {
	repairFlags
	cmd     *cobra.Command
	quiet   bool
	sources []verify.Source
	options verify.Options
	ids     []int // in the order of sources
	nodes   map[int]admin.Node
	seen    map[int]admin.Incidents // before the last comparison
	faults  map[int]admin.Faults    // of those incidents
	direct  map[int]string          // the connection strings of the nodes' PostgreSQL, where they are known
	result  repairResult

	configured mtm.NodeSet  // the nodes of which a majority counts, also those that are not compared
	foreseen   []touchedKey // by the last plan that was checked
	touched    []touchedKey // by the plans that were carried out
}

// repair connects to the nodes, has mend do the work, and clears the incidents of nodes that are then equal.
func (f *verifyFlags) repair(cmd *cobra.Command, mend func(*repairer, context.Context) error) error {
	r := &repairer{repairFlags: f.fix, cmd: cmd, quiet: f.quiet, seen: map[int]admin.Incidents{}, faults: map[int]admin.Faults{}, direct: map[int]string{}}
	r.result = repairResult{RepairFrom: r.from, DryRun: r.dryRun, Repairs: []tableRepair{}, IncidentsCleared: []int{}, IncidentsLeft: []int{}, Reinit: []int{}}
	var err error
	if r.sources, r.options, err = f.comparison(cmd); err != nil {
		return err
	}
	for _, s := range r.sources {
		id, err := strconv.Atoi(s.Name)
		if err != nil {
			return err
		}
		if r.ids = append(r.ids, id); f.dev != "" {
			r.direct[id] = s.URL
		}
	}
	r.configured = r.compared()
	for _, skipped := range f.skip {
		id, err := strconv.Atoi(skipped)
		if err != nil || id < 1 || id > mtm.MaxNodes {
			return usageError{fmt.Errorf("--skip %s: must be the ID of a node", skipped)}
		}
		r.configured = r.configured.With(mtm.NodeID(id))
	}
	for flag, id := range map[string]int{"--repair-from": r.from, "--trust": r.trust} {
		if id != 0 && !slices.Contains(r.ids, id) {
			return usageError{fmt.Errorf("%s %d: the nodes to compare are %s", flag, id, ids(r.ids))}
		}
	}
	defer f.close()
	if r.nodes, err = f.nodesOf(cmd.Context(), r.ids); err != nil {
		return err
	}
	if err = mend(r, cmd.Context()); err == nil {
		err = r.checkKeys(cmd.Context())
	}
	if err == nil && r.result.isSound() {
		err = r.clearIncidents(cmd.Context())
	}
	if r.result.Result == nil || errors.Is(err, errDeclined) {
		return err
	}
	r.result.faults = r.faults
	r.result.Equal = r.result.isSound() && err == nil
	if shown := show(cmd, r.result, r.result.text); err != nil || shown != nil {
		return errors.Join(err, shown)
	}
	if len(r.result.Reinit) > 0 {
		return errDiffer
	}
	return verdictOf(r.result.Result)
}

// nodesOf connects to nodes. The address of one that --node does not give is taken from the others.
func (t *target) nodesOf(ctx context.Context, wanted []int) (map[int]admin.Node, error) {
	given, err := t.open()
	if err != nil {
		return nil, err
	}
	known := slices.Clone(given)
	nodes := map[int]admin.Node{}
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
		node := known[find()]
		if node.Admin, err = t.dial(node.Peer, id); err != nil {
			return nil, err
		}
		nodes[id] = node
	}
	return nodes, nil
}

// conn is the connection to a node, for the next call about a database.
func (r *repairer) conn(id int, database mtm.DatabaseID) *admin.Conn {
	conn, _ := r.nodes[id].Admin.(*admin.Conn)
	return admin.In(conn, database)
}

// compare reads the incidents first: a later one may concern a table that is compared already.
func (r *repairer) compare(ctx context.Context) error {
	for _, id := range r.ids {
		call, cancel := context.WithTimeout(ctx, askWait)
		seen, err := r.conn(id, mtm.HomeDatabase).Incidents(call)
		if err == nil {
			r.faults[id], err = admin.ReadFaults(call, r.conn(id, mtm.HomeDatabase))
		}
		cancel()
		if err != nil {
			return fmt.Errorf("node %d: %w", id, err)
		}
		r.seen[id] = seen
	}
	compared, err := verify.RunAll(ctx, r.sources, r.options)
	if err == nil {
		r.result.Result = compared
	}
	return err
}

// those are the nodes whose position in a comparison meets a condition.
func (r *repairer) those(are func(i int) bool) (nodes mtm.NodeSet) {
	for i, id := range r.ids {
		if are(i) {
			nodes = nodes.With(mtm.NodeID(id))
		}
	}
	return nodes
}

// compared are all nodes of a comparison.
func (r *repairer) compared() mtm.NodeSet { return r.those(func(int) bool { return true }) }

// outvoted are the nodes that a majority contradicts in one of the differences. split: another one has no majority.
func (r *repairer) outvoted(differences []verify.Difference) (nodes mtm.NodeSet, split bool) {
	for _, d := range differences {
		if wrong := d.Outvoted(r.configured.Len()); !d.Undecided {
			nodes, split = nodes.Union(r.those(func(i int) bool { return wrong != nil && wrong[i] })), split || wrong == nil
		}
	}
	return nodes, split
}

// unlike are the nodes that differ from node id in one of the differences.
func (r *repairer) unlike(id int, differences []verify.Difference) mtm.NodeSet {
	at := slices.Index(r.ids, id)
	return r.those(func(i int) bool {
		return slices.ContainsFunc(differences, func(d verify.Difference) bool { return !d.Undecided && d.On[i] != d.On[at] })
	})
}

// definitions are those that differ, of roles or in the databases.
func (r *repairer) definitions(roles bool) []verify.Difference {
	return slices.DeleteFunc(slices.Clone(r.result.Definitions), func(d verify.Difference) bool { return d.OfRoles() != roles || d.OfServer() })
}

// needsCopy notes nodes that only a fresh copy can repair.
func (r *repairer) needsCopy(nodes mtm.NodeSet) {
	for _, id := range nodes.IDs() {
		if at, found := slices.BinarySearch(r.result.Reinit, int(id)); !found {
			r.result.Reinit = slices.Insert(r.result.Reinit, at, int(id))
		}
	}
}

func (r *repairer) showsPlan() bool { return !r.yes || !r.quiet }

// ask shows the last comparison, unless --yes answers the question, and a plan.
func (r *repairer) ask(p repairPlan, undone []directWrite, question string) error {
	if !r.yes {
		verifyText(r.cmd.ErrOrStderr(), r.result.Result)
	}
	if r.showsPlan() {
		p.text(r.cmd.ErrOrStderr(), true)
		directWritesText(r.cmd.ErrOrStderr(), undone)
	}
	return r.confirm(r.cmd, question)
}

func (r *repairer) clearIncidents(ctx context.Context) error {
	for _, id := range r.ids {
		seen := r.seen[id]
		if !r.dryRun {
			call, cancel := context.WithTimeout(ctx, askWait)
			now, err := r.conn(id, mtm.HomeDatabase).ClearIncidents(call, seen)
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
