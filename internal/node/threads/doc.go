// Package threads lets the daemon's Go code run on one thread for as long as one is enough.
//
// A commit passes through dozens of goroutines, each of which works for a few microseconds. While a processor is idle, the Go
// scheduler wakes a thread at each hand-over, which costs more than the work itself. On one thread a hand-over is a function call.
//
// One thread also waits for the journal's disk, and nothing else runs until the sync returns or the runtime notices it, a
// millisecond or two later. So that time counts as load, and a node with a slow disk uses all processors while it commits.
//
// GOMAXPROCS in the environment turns all of this off.
package threads
