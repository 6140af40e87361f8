package overview

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/pg/pgconf"
)

// Shared is what a node has of the things that should be the same on all.
type Shared struct {
	User    string            `json:"user"`    // mtmd's role, which the digest of the roles leaves out
	Digests map[string]string `json:"digests"` // by the name of the thing

	Settings     pgconf.Results      `json:"settings,omitzero"`      // of the server
	Surroundings pgconf.Surroundings `json:"surroundings,omitempty"` // of the home
}

// The things that have a remedy of their own.
const (
	SharedRoles     = "roles"
	SharedDatabases = "the replicated databases"
	SharedAccess    = "whether the gateway admits all clients"
)

func driftHint(thing string) string {
	switch thing {
	case SharedRoles:
		return "mtmctl verify lists them. To take those of the majority, run mtmctl repair"
	case SharedDatabases:
		return "mtmctl verify names the one that a direct connection has renamed or dropped. Undo a rename there; after a drop, run mtmctl reinit."
	case SharedAccess:
		return "Give all nodes the same hba_file."
	}
	if thing == "the version of the collation" {
		return pgconf.FixSurroundings(thing)
	}
	return "mtmctl verify shows the values. Make them equal on each node."
}

// aboutDrift names each thing in which online nodes differ.
func (c *cluster) aboutDrift() (all []Warning) {
	telling := slices.DeleteFunc(c.reports(), func(r *report) bool { return r.Shared == nil || !r.online() || r.Cluster != c.current.Cluster })
	things := map[string]string{}
	for _, r := range telling {
		maps.Copy(things, r.Shared.Digests)
	}
	all = append(aboutSettings(telling, things), aboutSurroundings(telling)...)
	for _, thing := range slices.Sorted(maps.Keys(things)) {
		nodes := map[string][]int{}
		for _, r := range telling {
			if thing != SharedRoles || r.Shared.User == telling[0].Shared.User {
				nodes[r.Shared.Digests[thing]] = append(nodes[r.Shared.Digests[thing]], r.ID)
			}
		}
		var sides []string
		for _, ids := range slices.SortedFunc(maps.Values(nodes), slices.Compare) {
			sides = append(sides, NodeList(ids))
		}
		if len(sides) > 1 {
			message := fmt.Sprintf("the nodes differ in %s: %s", thing, strings.Join(sides, " against "))
			all = append(all, drift.New(message, driftHint(thing)))
		}
	}
	return all
}
