package logkey

// Names of log attributes.
const (
	Error = "err"
	GID   = "gid"
	PID   = "pid"
	Hint  = "hint"
	Part  = "part"
)
