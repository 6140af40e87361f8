package logkey

// These are the keys of the slog attributes that logrep's packages share.
const (
	Error = "err"
	GID   = "gid"
	PID   = "pid"
	Hint  = "hint"
	Part  = "part"
)
