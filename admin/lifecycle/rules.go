package lifecycle

import (
	"mtm/admin"
	"mtm/admin/movein"
	"mtm/sql/schema"
)

// demandRules keeps out a new node whose gateway would admit clients that its PostgreSQL refuses. The node itself only warns of that,
// because it cannot tell whether it is new, or returns with a fresh copy.
func demandRules(node admin.NodeChecks) {
	for i, c := range node.Checks {
		if c.Name == movein.CheckRules {
			node.Checks[i].Severity = string(schema.Fatal)
		}
	}
}
