// Package durable writes small files so that a crash leaves the old content or the new one, and measures the room for them.
package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Replace gives path the content text, readable by its owner alone. adjust may change the new file's mode or owner before it counts.
// Two calls for one path must not overlap.
func Replace(path string, text []byte, adjust ...func(*os.File) error) error {
	dir := filepath.Dir(path)
	next := filepath.Join(dir, ".mtm-new-"+filepath.Base(path))
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a crash
		return err
	}
	f, err := os.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) // it follows no link of the directory's owner
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	for _, change := range adjust {
		err = errors.Join(err, change(f))
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(next, path)
	}
	if err != nil {
		_ = os.Remove(next) // it takes space on a disk that may be full
		return err
	}
	return Sync(dir)
}

// Sync makes a file durable, or the names in a directory.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
