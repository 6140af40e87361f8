package gateway

// This file lets nodes of release 0.7.0, which take no deals of sequences, work beside this one.

// Previous is the part of Config that concerns nodes of the previous release.
type Previous struct {
	// Deals reports whether all nodes take deals of sequences.
	Deals func() bool
}
