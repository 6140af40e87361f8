// Package payload writes and reads the format in which a transaction is sent between nodes: framed pgoutput messages, in memory or in a spill
// file. It also names the logical messages that mtm adds. A reader checks bounds before it allocates.
package payload
