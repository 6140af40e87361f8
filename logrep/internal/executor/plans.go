package executor

import (
	"slices"
	"strings"

	"mtm/logrep/nodestate"
)

// PostgreSQL plans a prepared statement again for each of its first five executions. Every worker has several statements for every table, so with a
// thousand tables the workers would plan all the time. A statement that finds one row by its key has the same best plan for all values. A
// transaction therefore forces generic plans as long as it runs only such statements.

// planning is the plan_cache_mode under which a transaction applies rows: not chosen yet, generic plans to save planning time, or PostgreSQL's
// default. Once a statement has needed the default, the transaction keeps it.
type planning uint8

const (
	planningUnset planning = iota
	planningGeneric
	planningUsual
)

// planFor saves planning time by forcing generic plans for rel's changes, if the transaction is small and the best plans do not depend on values.
func (t *applyTxn) planFor(rel *applyRel) {
	switch {
	case !t.checked || !rel.hasOnePlan():
		t.planAsUsual()
	case t.planning == planningUnset:
		t.planning = planningGeneric
		t.queue(t.lasting("SET LOCAL plan_cache_mode = force_generic_plan"), nil, sentStmt{})
	}
}

// planAsUsual leaves the choice of plans to PostgreSQL for the rest of the transaction.
func (t *applyTxn) planAsUsual() {
	if t.planning == planningGeneric {
		t.queue(t.lasting("SET LOCAL plan_cache_mode TO DEFAULT"), nil, sentStmt{})
	}
	t.planning = planningUsual
}

// hasOnePlan reports whether generic plans suit every query that a change of one row of rel runs. They may be bad for a search by the whole old row,
// for queries in user code, and for a foreign key to a partitioned table, where a generic plan locks every partition.
func (rel *applyRel) hasOnePlan() bool {
	partitioned := func(fk *nodestate.ForeignKey) bool { return !strings.HasPrefix(fk.Parent, "ONLY ") }
	return rel.Identity != 'f' && !rel.facts.Fires && !rel.facts.Calls && rel.facts.Checks <= nodestate.ChecksImmutable &&
		!slices.ContainsFunc(rel.facts.ForeignKeys, partitioned)
}
