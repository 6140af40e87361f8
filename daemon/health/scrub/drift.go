package scrub

import (
	"fmt"

	"mtm/admin/overview"
	"mtm/admin/verify"
	"mtm/daemon/store"
	"mtm/internal/mtm"
)

// maxDrifts bounds the incidents of one step.
const maxDrifts = 10

// drift is a confirmed difference. Its texts name no value of a row, because the status page shows them to anybody.
type drift struct {
	on      mtm.NodeSet // the nodes that record it
	what    string
	damaged bool   // those nodes are the wrong ones
	table   string // that they must rebuild; may be empty
}

// drifts are the incidents in the result of a step.
func (t *turn) drifts(r *verify.Result) (all []drift) {
	for _, d := range r.Definitions {
		switch {
		case d.OfGrantors() && !d.Undecided: // no vote: the nodes that release 0.7.0 has copied may be the majority, and are the wrong ones
			all = append(all, drift{on: t.nodes.All(), what: "the nodes differ in the " + t.name(d.Kind+" "+d.Name)})
		case !d.IsWatched():
			all = append(all, t.vote("the definition of "+t.name(d.Kind+" "+d.Name), d)...)
		}
	}
	for _, table := range r.Differing {
		all = append(all, t.vote("rows of table "+t.name(table.Name), table.Rows...)...)
	}
	for _, f := range r.Findings {
		if !f.Warning && !f.Alike {
			all = append(all, t.damage(f))
		}
	}
	return all[:min(len(all), maxDrifts)]
}

// vote gives an incident to each node that a majority outvotes in one of the differences, and to all nodes if one has no majority.
func (t *turn) vote(subject string, differences ...verify.Difference) (all []drift) {
	nodes := t.nodes.All()
	damaged, _ := t.cfg.Damaged() // their word proves no other node damaged
	var named mtm.NodeSet
	for _, d := range differences {
		if wrong, _ := t.nodes.Outvoted(d); !named.Contains(wrong) {
			right := nodes.Minus(wrong)
			all = append(all, drift{
				on: wrong.Minus(named), what: fmt.Sprintf("%s outvote %s in %s", nodeList(right), nodeList(wrong), subject), damaged: !damaged.Contains(right),
			})
			named = named.Union(wrong)
		}
	}
	if _, split := t.nodes.Outvoted(differences...); split {
		all = append(all, drift{on: nodes, what: "the nodes differ in " + subject + ", and no majority agrees"})
	}
	return all
}

// damage is for what a node finds wrong with itself. A user's function proves no node damaged.
func (t *turn) damage(f verify.Finding) drift {
	on, format := t.nodes.Faulty(f), "index %s does not agree with its table on %s"
	switch f.Kind {
	case verify.WrongPartition:
		format = "partition %s has rows that belong to another on %s"
	case verify.Unreadable:
		format = "table %s cannot be read on %s"
	}
	return drift{on, fmt.Sprintf(format, t.name(f.Name), nodeList(on)), !f.Computed, f.Table}
}

func nodeList(nodes mtm.NodeSet) string { return overview.NodeList(store.Numbers(nodes)) }
