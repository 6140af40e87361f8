// Package logrep configures the parts of mtm that touch PostgreSQL for replication, and opens their sessions, all with the same settings and
// notation for values. The parts lie below it. Each takes a Config, and has a Run that blocks:
//
//   - [mtm/logrep/capture] reads the logical slot, and delivers each transaction that this node prepared as an mtm.Payload.
//   - [mtm/logrep/apply] runs the payloads of other nodes and prepares them, and finishes prepared transactions.
//   - [mtm/logrep/applymissed] commits what a donor sends to a node that was away.
//
// The three never import each other. They decide nothing: no vote, no outcome, no order between transactions. Payloads from peers are
// untrusted input: bounds are checked before anything is allocated.
package logrep
