// Package logkey names the log keys that several parts of mtmd share. Operators filter by them, so they never change.
package logkey

// The keys of an error. The packages of logrep have released theirs under the short name.
const (
	Error = "error"
	Err   = "err"
)

// The keys of other attributes.
const (
	Node   = "node"   // another node's number
	Status = "status" // this node's
	GID    = "gid"
	PID    = "pid"
	Hint   = "hint"
	Part   = "part"
)
