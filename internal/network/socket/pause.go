package socket

import "time"

// Pause is what the reader of a connection from Quiet can do once it has taken all that had arrived. It is valid during that call.
type Pause interface {
	// Mute keeps what arrives from waking the process, until the next read finds nothing. The caller then waits by its own means.
	Mute()
	// Gather mutes, and waits for a millisecond at most: so briefly that a busy sender does not have to wait. It returns how much longer
	// than that it took to get a processor again.
	Gather() (late time.Duration)
}
