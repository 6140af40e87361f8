package repairer

import (
	"fmt"
	"slices"

	"mtm/admin/overview"
	"mtm/admin/verify"
	"mtm/internal/mtm"
)

// A node may lack a privilege because it was revoked there on purpose, so no vote gives it back. A difference is contested if the majority's version
// would. Only the trusted node decides it, for or against the majority.

// gainers are the nodes on which a role would gain access by the version that node source has in one of the differences.
func (r *repairer) gainers(source int, differences ...verify.Difference) (ids []int) {
	from := slices.Index(r.IDs, source)
	for to, id := range r.IDs {
		if slices.ContainsFunc(differences, func(d verify.Difference) bool { return d.Gives(from, to) }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// holders are the nodes that have the majority's version in d; none if there is no such version.
func (r *repairer) holders(d verify.Difference) mtm.NodeSet {
	outvoted, split := r.voters().Outvoted(d)
	if split || d.Undecided {
		return 0
	}
	return r.compared().Minus(outvoted)
}

func (r *repairer) isContested(d verify.Difference) bool {
	holders := r.holders(d)
	return r.From == 0 && holders != 0 && len(r.gainers(int(holders.IDs()[0]), d)) > 0
}

// refuseToGive records that a contested difference stays. The hint prefers a node that is not wrong in others.
func (r *repairer) refuseToGive(d verify.Difference, wrong mtm.NodeSet) {
	holders := r.holders(d)
	if holders.Minus(wrong) != 0 {
		holders = holders.Minus(wrong)
	}
	source := int(holders.IDs()[0])
	r.refuseAccess(d.Kind+" "+d.Name+verify.InDatabase(d.Database), source, r.gainers(source, d))
}

func (r *repairer) refuseAccess(subject string, source int, gainers []int) {
	r.refuse(subject, fmt.Sprintf("the repair would give access that is missing on %s, and may have been revoked there", overview.NodeList(gainers)),
		fmt.Sprintf("To take it away on all nodes, revoke it through a gateway, or trust node %d. To give it: mtmctl repair --trust %d", gainers[0], source))
}

// refuseLargeObjects reports whether a vote on t would give access to a large object. The trusted node can only confirm the majority there.
func (r *repairer) refuseLargeObjects(t *suspectTable) (refused bool) {
	for _, d := range t.rows.Privileges() {
		if r.isContested(d) && !r.holders(d).Has(mtm.NodeID(r.Trust)) {
			d.Kind, d.Database = "large object", t.Database
			r.refuseToGive(d, 0)
			refused = true
		}
	}
	return refused
}

// planRoles returns the node whose roles the others get, or 0. It records why it has none.
func (r *repairer) planRoles() int {
	roles := r.definitions(true)
	if len(roles) == 0 {
		return 0
	} else if r.From != 0 {
		return r.From
	}
	original := r.original(roles)
	var contested, voted []verify.Difference
	for _, d := range roles {
		switch {
		case original != 0 && d.OfGrantors():
		case r.isContested(d):
			contested = append(contested, d)
		default:
			voted = append(voted, d)
		}
	}
	outvoted, split := r.voters().Outvoted(voted...)
	unlike := mtm.NodeSet(0) // the nodes with other grantors than the original
	if original != 0 {
		unlike = r.voters().Unlike(mtm.NodeID(original), slices.DeleteFunc(roles, func(d verify.Difference) bool { return !d.OfGrantors() })...)
	}
	switch {
	case len(contested) > 0 && r.Trust == 0:
		for _, d := range contested {
			r.refuseToGive(d, outvoted.Union(unlike))
		}
		return 0
	case len(contested) > 0 || split:
		return r.arbiter("the roles", outvoted, true)
	case original != 0 && outvoted.Has(mtm.NodeID(original)) && r.Trust != 0:
		return r.arbiter("the roles", outvoted, false)
	}
	return r.arbiter("the roles", outvoted.Union(unlike), false)
}

// original is a node that has grantors which another has lost, and has lost none itself; 0 if there is none. The copies may be the majority.
func (r *repairer) original(differences []verify.Difference) int {
	lost := func(copied, original int) bool {
		return slices.ContainsFunc(differences, func(d verify.Difference) bool { return d.HasLostGrantor(copied, original) })
	}
	for i, id := range r.IDs {
		ahead, behind := false, false
		for other := range r.IDs {
			ahead, behind = ahead || lost(other, i), behind || lost(i, other)
		}
		if ahead && !behind {
			return id
		}
	}
	return 0
}
