// Package seqhead has what the layers share about the head of a sequence: its first values, which one node counts through as one server
// would. The mechanism is in sql/schema/heads.sql.
package seqhead

// Feature is the bit of proto.Features of a daemon that leaves a head to the node that owns it.
const Feature = 1 << 11

// Setting is "on" in a session whose new sequences get a head. The gateway sets it, and sends it along with each DDL.
const Setting = "mtm.sequence_heads"
