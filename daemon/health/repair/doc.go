// Package repair is the node's part in mtmctl repair and mtmctl verify --repair-from. It runs package rowsync against a vote, which a majority
// or a fixed node wins, rebuilds tables, mends definitions, and serves the other nodes' reads. It keeps the record of incidents, which are writes that
// bypassed the gateway and differences that the scrub has found, and knows which nodes are quarantined.
//
// A node is doubted in a table if it shows damage there, or lacks rows that a majority has. The operator's program decides that, once for
// all steps of a repair, because the first step may remove the evidence.
//
// A node takes part in one repair at a time, as its target or as a source.
package repair
