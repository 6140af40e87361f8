// Package overview describes a whole cluster: its nodes, links, generations, referee and warnings. Gather asks the nodes, and Compute
// joins their answers, so that mtmctl and the status page of mtmd say the same.
//
// A warning names a cause, not its effects: a node whose PostgreSQL is down has lost its links too, and only the first is reported.
// The package that raises a warning declares it, with Declare, and docs/warnings.md is generated from the declarations.
//
// All texts come from other processes and from users. Whoever shows them must escape them; Printable does that for a terminal.
package overview
