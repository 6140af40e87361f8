package payload

import "io"

// Spills stores the payloads that are too large for memory, as spill files. The journal implements it.
type Spills interface {
	Create() (SpillWriter, error)
	Open(name string) (io.ReadSeekCloser, error)
}

// SpillWriter is one spill file being written. Exactly one of Commit and Abort ends it.
type SpillWriter interface {
	io.Writer
	Name() string
	Commit() error // makes the file durable, and keeps it
	Abort() error  // removes the file
}
