package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"mtm/internal/process/durable"
)

// shelf is where the pieces of one disk lie. fulldisk.Shelf explains the methods.
type shelf interface {
	Sizes(ctx context.Context) ([pieces]int64, error)
	Resize(ctx context.Context, piece int, size int64) error
}

// localShelf is mtmd's data_dir.
type localShelf string

func (dir localShelf) path(piece int) string {
	return filepath.Join(string(dir), "reserve."+strconv.Itoa(piece))
}

func (dir localShelf) Sizes(context.Context) (sizes [pieces]int64, _ error) {
	for i := range sizes {
		if info, err := os.Stat(dir.path(i)); err == nil {
			sizes[i] = info.Size()
		} else if !errors.Is(err, fs.ErrNotExist) {
			return sizes, err
		}
	}
	return sizes, nil
}

// Resize writes random bytes, which take their space on a file system that compresses, too.
func (dir localShelf) Resize(_ context.Context, piece int, size int64) error {
	if size == 0 {
		return os.RemoveAll(dir.path(piece))
	}
	f, err := os.OpenFile(dir.path(piece), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.Reader, size)
	return errors.Join(err, f.Close())
}

// makeRoom releases pieces until that many bytes are free. If it fails, the journal's own error says what is wrong.
func (dir localShelf) makeRoom(bytes int64) {
	for piece := pieces - 1; piece >= 0; piece-- {
		if free, _, err := durable.Space(string(dir)); err != nil || free >= bytes {
			return
		}
		_ = os.Remove(dir.path(piece))
	}
}

// smallWrites is room enough for the journal's state, its lock file and the events.
const smallWrites = 256 << 10

// ForJournal makes room for opening the journal in dataDir, and returns a journal.Options.Before that makes room for each of its steps, and then
// calls next unless that is nil. The journal cannot wait for a Keeper, because a failed write ends mtmd.
func ForJournal(dataDir string, next func(step string) error) func(step string) error {
	dir := localShelf(dataDir)
	dir.makeRoom(smallWrites)
	return func(step string) error {
		switch step {
		case "create":
			dir.makeRoom(segment + smallWrites)
		case "put":
			dir.makeRoom(smallWrites)
		}
		if next == nil {
			return nil
		}
		return next(step)
	}
}
