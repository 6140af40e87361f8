// Package ahead lets the other members apply a large transaction while it still runs on its origin.
//
// It joins three drivers. Capture tells how the transaction's spill file grows, dmq copies the new bytes into a spill file of each member,
// and there an apply worker makes an early start on them. The package decides who takes part, and counts the outcomes.
//
// The state machine knows nothing of it: nothing is prepared, journaled or voted for before the ordinary Prepare has arrived.
// logrep/DESIGN.md says why adopting an early start is safe.
package ahead
