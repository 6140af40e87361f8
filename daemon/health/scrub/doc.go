// Package scrub has the cluster compare its nodes by itself, with the checks of package verify.
//
// The member with the lowest number drives the comparison. It works in turns of about a second, in a session with each node's PostgreSQL
// that the node's mtmd relays, and rests between two turns. All nodes store the operators' orders and the driver's progress, so that
// a restart or another driver goes on from there.
//
// A confirmed difference becomes an incident of the node that the others outvote. The package never repairs anything.
package scrub
