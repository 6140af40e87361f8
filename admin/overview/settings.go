package overview

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/pg/pgconf"
)

// aboutSettings names each setting that changes results and differs. It takes that out of things, which may have a digest of it too.
func aboutSettings(telling []*report, things map[string]string) (all []Warning) {
	var ids []int
	var servers []pgconf.Results
	for _, r := range telling {
		if r.Shared.Settings != nil {
			ids, servers = append(ids, r.ID), append(servers, r.Shared.Settings)
		}
	}
	for _, d := range pgconf.Compare(servers) {
		delete(things, "the setting "+d.Name)
		message := fmt.Sprintf("the nodes differ in the setting %s: %s", d.Name, sidesOf(d, ids))
		all = append(all, drift.New(message, d.Fix()))
	}
	return all
}

// aboutSurroundings names the extensions, collations and time zones in which the nodes' machines differ.
func aboutSurroundings(telling []*report) (all []Warning) {
	var ids []int
	var servers []pgconf.Surroundings
	for _, r := range telling {
		ids, servers = append(ids, r.ID), append(servers, r.Shared.Surroundings)
	}
	for _, d := range pgconf.CompareSurroundings(servers) {
		message := fmt.Sprintf("the nodes differ in %s: %s", d.Name, sidesOf(d, ids))
		all = append(all, drift.New(message, pgconf.FixSurroundings(d.Name)))
	}
	return all
}

// sidesOf says which nodes have each value.
func sidesOf(d pgconf.Difference, ids []int) string {
	nodes := map[string][]int{}
	for i, value := range d.On {
		if value != "" {
			nodes[value] = append(nodes[value], ids[i])
		}
	}
	var sides []string
	for _, value := range slices.Sorted(maps.Keys(nodes)) {
		sides = append(sides, value+" on "+NodeList(nodes[value]))
	}
	return strings.Join(sides, "; ")
}
