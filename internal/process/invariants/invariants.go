// Package invariants lets tests have a running mtmd check its state machines. A broken invariant then ends the process at the step that broke
// it, and not when some client happens to notice. Without Variable, each check costs one branch.
package invariants

import "os"

const (
	// Variable turns the checks on, if it is not empty.
	Variable = "MTM_INVARIANTS"
	// Broken begins the panic of a failed check.
	Broken = "broken invariant: "
)

// Enabled reports whether this process checks its invariants.
var Enabled = os.Getenv(Variable) != ""

// Hold panics with the result of a check, unless that is nil.
func Hold(err error) {
	if err != nil {
		panic(Broken + err.Error())
	}
}
