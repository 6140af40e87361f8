package payload

import "io"

// Spills is where payloads too large for memory lie; the journal implements it.
type Spills interface {
	Create() (SpillWriter, error)
	Open(name string) (io.ReadSeekCloser, error)
}

// SpillWriter is one spill file being written. Exactly one of Commit and Abort ends it.
type SpillWriter interface {
	io.Writer
	Name() string
	Commit() error // durable, and kept
	Abort() error  // gone
}
