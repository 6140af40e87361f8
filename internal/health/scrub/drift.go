package scrub

import (
	"fmt"
	"slices"

	"mtm"
	"mtm/internal/node/store"
	"mtm/internal/operator/overview"
	"mtm/internal/operator/verify"
)

// maxDrifts bounds the incidents of one step.
const maxDrifts = 10

// drift is a confirmed difference. Its texts name no value of a row, because the status page shows them to anybody.
type drift struct {
	on           mtm.NodeSet // the nodes that record it
	what, repair string
}

// drifts are the incidents in the result of a step.
func (t *turn) drifts(r *verify.Result) (all []drift) {
	for _, d := range r.Definitions {
		if !d.Undecided && !d.IsWatched() {
			all = append(all, t.vote("the definition of "+t.name(d.Kind+" "+d.Name), []verify.Difference{d}, func(_, wrong mtm.NodeID) string {
				return fmt.Sprintf("mtmctl verify shows the difference. Give the node a fresh copy: mtmctl reinit %d", wrong)
			}))
		}
	}
	for _, table := range r.Differing {
		if rows := slices.DeleteFunc(table.Rows, func(d verify.Difference) bool { return d.Undecided }); len(rows) > 0 {
			all = append(all, t.vote("rows of table "+t.name(table.Name), rows, func(right, _ mtm.NodeID) string {
				return fmt.Sprintf("Run mtmctl verify --repair-from %d", right)
			}))
		}
	}
	for _, f := range r.Findings {
		if !f.Warning {
			all = append(all, t.damage(f))
		}
	}
	return all[:min(len(all), maxDrifts)]
}

// vote finds the nodes that a majority outvotes in any of the differences.
func (t *turn) vote(subject string, differences []verify.Difference, repair func(right, wrong mtm.NodeID) string) drift {
	all := mtm.Nodes(t.nodes...)
	right := all
	for _, d := range differences {
		right = right.Intersect(majority(t.nodes, d.On))
	}
	if !right.IsMajorityOf(all) {
		return drift{
			on: all, what: "the nodes differ in " + subject + ", and no majority agrees",
			repair: "mtmctl verify shows the difference. Choose the node that is right, and use mtmctl verify --repair-from or mtmctl reinit.",
		}
	}
	wrong := all.Minus(right)
	return drift{on: wrong, what: fmt.Sprintf("%s outvote %s in %s", nodeList(right), nodeList(wrong), subject), repair: repair(right.IDs()[0], wrong.IDs()[0])}
}

// majority is the nodes that have what more than half of them have; none if there is no such value.
func majority(nodes []mtm.NodeID, on []string) mtm.NodeSet {
	alike := map[string]mtm.NodeSet{}
	for i, value := range on {
		alike[value] = alike[value].With(nodes[i])
	}
	for _, group := range alike {
		if group.IsMajorityOf(mtm.Nodes(nodes...)) {
			return group
		}
	}
	return 0
}

// damage is for what a node finds wrong with itself.
func (t *turn) damage(f verify.Finding) (d drift) {
	for i, fault := range f.On {
		if fault != "" {
			d.on = d.on.With(t.nodes[i])
		}
	}
	d.what, d.repair = fmt.Sprintf("index %s does not agree with its table on %s", t.name(f.Name), nodeList(d.on)), f.Repair
	switch f.Kind {
	case verify.WrongPartition:
		d.what = fmt.Sprintf("partition %s has rows that belong to another on %s", t.name(f.Name), nodeList(d.on))
	case verify.BrokenIndex:
		command := fmt.Sprintf("mtmctl maintain --on %d", d.on.IDs()[0])
		if t.database.ID != mtm.HomeDatabase {
			command += " --database " + overview.ShellWord(t.database.Name)
		}
		d.repair = fmt.Sprintf("Run %s %s, and then mtmctl verify --clear-incidents", command, overview.ShellWord("REINDEX INDEX "+f.Name))
	}
	return d
}

func nodeList(nodes mtm.NodeSet) string { return overview.NodeList(store.Numbers(nodes)) }
