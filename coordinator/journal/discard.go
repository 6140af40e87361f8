package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	bolterrors "go.etcd.io/bbolt/errors"
)

// Discard removes the journal in dir, damaged or not, and leaves other files there alone. It calls the function first before it removes anything,
// and holds the journal's lock throughout. After an error or a crash, call Discard again before opening the journal.
func Discard(dir string, first func() error) error {
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	if err := first(); err != nil {
		return err
	}
	for _, name := range []string{"state.db", "log", "spill", "sum"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("journal: %w", err)
		}
	}
	return syncDir(dir)
}

// Damaged reports whether err says that the journal's files cannot be trusted.
func Damaged(err error) bool {
	_, corrupt := errors.AsType[*CorruptError](err)
	return corrupt || errors.Is(err, bolterrors.ErrInvalid) || errors.Is(err, bolterrors.ErrChecksum)
}
