// Package logkey names the log keys that all parts of mtmd share. Operators filter by them, so they never change.
package logkey

// The keys of an error, of another node's number, and of this node's status.
const (
	Error  = "error"
	Node   = "node"
	Status = "status"
)
