package lifecycle

import (
	"context"
	"slices"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// copiedFacts are the checks of schema.Compare about what a new node gets with its copy.
var copiedFacts = []string{"same_roles", "same_owner", "same_database_settings"}

// compareWithCluster compares a new node with member, whose facts are both given. renewal is as in AddOptions.
func compareWithCluster(ctx context.Context, member admin.Node, facts map[mtm.NodeID]schema.Facts, renewal bool) (checks []admin.Check) {
	var settings []string
	for _, f := range facts {
		for key := range f.Results {
			settings = append(settings, schema.SameSetting(key))
		}
	}
	for _, c := range schema.Compare(facts) {
		switch {
		case slices.Contains(copiedFacts, c.Name):
			continue
		case !slices.Contains(settings, c.Name):
		case slices.Contains(managedSettings(ctx, member), c.Name):
			c.Severity, c.Fix = schema.Warning, "The node gets the value of mtmctl config when it joins."
		case renewal:
			c.Severity = schema.Warning
		}
		checks = append(checks, admin.Check{Name: c.Name, OK: c.OK, Severity: string(c.Severity), Detail: c.Detail, Fix: c.Fix})
	}
	return checks
}

// managedSettings names the checks of the settings that member has from mtmctl config. If it does not say, there are none.
func managedSettings(ctx context.Context, member admin.Node) (checks []string) {
	config, _ := member.Admin.InspectConfig(ctx, nil, nil)
	for _, s := range config.GetSettings() {
		if s.GetManaged() {
			checks = append(checks, schema.SameSetting(s.GetName()))
		}
	}
	return checks
}
