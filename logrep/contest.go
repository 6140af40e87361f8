package logrep

import "mtm/logrep/apply"

// Contest is a transaction that is being applied, and a client's session that blocks it. See Applier.SetArbiter.
type Contest = apply.Contest

// Verdict is the outcome of a Contest.
type Verdict = apply.Verdict
