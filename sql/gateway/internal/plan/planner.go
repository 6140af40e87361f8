package plan

import (
	"fmt"
	"strings"
)

// Pin sets fixed planner settings before one of the gateway's own queries that joins or sorts (flag Pinned), and Unpin restores the session's values
// after it. Without them, a plan that needs a method which the session has disabled would look very expensive, and be JIT-compiled at each run.
// Neither statement returns a row. A setting that had its default is reset: it would otherwise count as the session's own, and go with its DDL.
var Pin, Unpin = pinning("jit=off", "enable_indexscan=on", "enable_nestloop=on", "max_parallel_workers_per_gather=0")

func pinning(settings ...string) (pin, unpin Step) {
	var saves, sets, restores []string
	for i, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		saves = append(saves, fmt.Sprintf("pg_catalog.current_setting('%s')", name))
		sets = append(sets, fmt.Sprintf("pg_catalog.set_config('%s', '%s', true)", name, value))
		saved := fmt.Sprintf("pg_catalog.split_part(pg_catalog.current_setting('mtm.planner'), ' ', %d)", i+1)
		restores = append(restores, fmt.Sprintf("CASE WHEN pg_catalog.set_config('%[1]s', NULL, true) OPERATOR(pg_catalog.<>) %[2]s "+
			"THEN pg_catalog.set_config('%[1]s', %[2]s, true) END", name, saved))
	}
	save := "pg_catalog.set_config('mtm.planner', pg_catalog.concat_ws(' ', " + strings.Join(saves, ", ") + "), true)"
	all := func(calls []string) string {
		return "SELECT WHERE pg_catalog.concat(" + strings.Join(calls, ", ") + ") IS NULL"
	}
	return Declare("pin", all(append([]string{save}, sets...))), Declare("unpin", all(restores))
}
