package journal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// SpillWriter is a spill file that is being written. Commit makes it durable; Abort removes it, and does nothing after
// Commit. It is an alias of its shape, so that drivers that cannot import this package can name the same type.
type SpillWriter = interface {
	io.Writer
	Name() string
	Commit() error
	Abort() error
}

// Spills is the directory of spill files. What is committed stays until Remove; a spill that no record names is for the
// caller to find, by Names, and to remove.
type Spills struct {
	dir     string
	freeing sync.WaitGroup // see free
}

const (
	spillName = 32      // hex digits
	writeBack = 2 << 20 // bytes that a spill file may have before their writing to disk is begun
)

// openSpills removes what a crash left unfinished.
func openSpills(dir string) (*Spills, error) {
	left, err := filepath.Glob(filepath.Join(dir, "*"+tmpSuffix))
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	for _, path := range left {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("journal: %w", err)
		}
	}
	return &Spills{dir: dir}, nil
}

// Create begins a spill file under a name that nobody had or will have.
func (s *Spills) Create() (SpillWriter, error) {
	name := randomName()
	path := filepath.Join(s.dir, name)
	f, err := os.OpenFile(path+tmpSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("journal: spill: %w", err)
	}
	return &spillFile{spills: s, f: f, name: name, path: path}, nil
}

// Open reads a committed spill file. One that is not there wraps os.ErrNotExist.
func (s *Spills) Open(name string) (io.ReadSeekCloser, error) {
	if err := checkSpill(name); err != nil {
		return nil, err
	}
	f, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		return nil, fmt.Errorf("journal: spill: %w", err)
	}
	return f, nil
}

// OpenGrowing reads a spill file, committed or still being written.
func (s *Spills) OpenGrowing(name string) (io.ReadCloser, error) {
	if err := checkSpill(name); err != nil {
		return nil, err
	}
	if f, err := os.Open(filepath.Join(s.dir, name+tmpSuffix)); err == nil {
		return f, nil
	}
	return s.Open(name)
}

// free closes a file that has no name any more. That frees its blocks and pages, which takes time in proportion to its size, so
// the caller does not wait for it. Journal.Close does.
func (s *Spills) free(f *os.File) {
	s.freeing.Go(func() { _ = f.Close() })
}

// wait returns when all removed files are freed. s may be nil.
func (s *Spills) wait() {
	if s != nil {
		s.freeing.Wait()
	}
}

// Remove deletes a committed spill file; one that is not there is no error.
func (s *Spills) Remove(name string) error {
	if err := checkSpill(name); err != nil {
		return err
	}
	path := filepath.Join(s.dir, name)
	if f, err := os.Open(path); err == nil {
		defer s.free(f)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("journal: spill: %w", err)
	}
	return nil
}

// Names lists the committed spill files.
func (s *Spills) Names() ([]string, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("journal: spill: %w", err)
	}
	var names []string
	for _, e := range entries {
		if checkSpill(e.Name()) == nil {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// checkSpill keeps names from leading elsewhere: they may come from a peer.
func checkSpill(name string) error {
	if len(name) != spillName || strings.Trim(name, "0123456789abcdef") != "" {
		return fmt.Errorf("journal: spill %q: %w", name, os.ErrNotExist)
	}
	return nil
}

// spillFile implements SpillWriter.
type spillFile struct {
	spills *Spills
	f      *os.File
	name   string
	path   string
	done   bool

	size, begun int64 // bytes written, and those of them that are on their way to disk
}

// Write has the kernel write the file back as it grows. So Commit has little left to do, and neither has a sync of the log, which on
// ext4 may have to wait for the data of other files.
func (w *spillFile) Write(b []byte) (int, error) {
	n, err := w.f.Write(b)
	w.size += int64(n)
	if whole := w.size - w.size%writeBack; whole > w.begun {
		// Only a hint. Without a flag to wait it consumes no I/O error, so the fsync of Commit reports them all.
		_ = unix.SyncFileRange(int(w.f.Fd()), w.begun, whole-w.begun, unix.SYNC_FILE_RANGE_WRITE)
		w.begun = whole
	}
	return n, err
}

func (w *spillFile) Name() string { return w.name }

func (w *spillFile) Commit() error {
	if w.done {
		return os.ErrClosed
	}
	err := errors.Join(w.f.Sync(), w.f.Close())
	if err == nil {
		err = os.Rename(w.path+tmpSuffix, w.path)
	}
	if err == nil {
		err = syncDir(filepath.Dir(w.path))
	}
	w.done = true
	if err != nil {
		os.Remove(w.path + tmpSuffix)
		return fmt.Errorf("journal: spill: %w", err)
	}
	return nil
}

func (w *spillFile) Abort() error {
	if w.done {
		return nil
	}
	w.done = true
	defer w.spills.free(w.f)
	if err := os.Remove(w.path + tmpSuffix); err != nil {
		return fmt.Errorf("journal: spill: %w", err)
	}
	return nil
}
