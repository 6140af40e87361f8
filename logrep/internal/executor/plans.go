package executor

import (
	"slices"
	"strings"

	"mtm/logrep/internal/catalog"
)

// PostgreSQL plans a prepared statement anew for each of its first five executions. Every worker has several statements for every table,
// so in an application with a thousand tables the workers would plan all the time. A statement that finds one row of one table by its
// key has the same best plan for all values. A transaction therefore asks for generic plans while it has only such statements.

// planning is how a transaction has its statements planned. Once it is planningUsual, it stays so.
type planning uint8

const (
	planningUnset planning = iota
	planningGeneric
	planningUsual
)

// planFor chooses the planning for the rows of rel that follow.
func (t *applyTxn) planFor(rel *applyRel) {
	switch {
	case !t.checked || !rel.hasOnePlan():
		t.planAsUsual()
	case t.planning == planningUnset:
		t.planning = planningGeneric
		t.queueTimeless("SET LOCAL plan_cache_mode = force_generic_plan", sentStmt{})
	}
}

// planAsUsual leaves the choice of plans to PostgreSQL for the rest of the transaction.
func (t *applyTxn) planAsUsual() {
	if t.planning == planningGeneric {
		t.queueTimeless("SET LOCAL plan_cache_mode TO DEFAULT", sentStmt{})
	}
	t.planning = planningUsual
}

// hasOnePlan reports whether generic plans are right for all that a change of one row of rel runs. They may be wrong for a search by a row's
// content, for queries in a user's code, and for a partitioned parent, where a generic plan locks every partition.
func (rel *applyRel) hasOnePlan() bool {
	partitioned := func(fk *catalog.ForeignKey) bool { return !strings.HasPrefix(fk.Parent, "ONLY ") }
	return rel.Identity != 'f' && !rel.facts.Fires && !rel.facts.Calls && rel.facts.Checks <= catalog.ChecksImmutable &&
		!slices.ContainsFunc(rel.facts.ForeignKeys, partitioned)
}
