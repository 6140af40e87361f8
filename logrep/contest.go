package logrep

import "mtm/logrep/apply"

// Contest describes a lock conflict between a remote transaction that is being applied and the local client session that blocks it.
// See Applier.SetArbiter.
type Contest = apply.Contest

// Verdict decides a lock conflict between a remote transaction and a local client session: the remote transaction is refused, the local session is
// aborted, or both continue for now.
type Verdict = apply.Verdict
