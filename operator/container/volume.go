package container

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"mtm/internal/process/durable"
)

// volumeState is what PGDATA holds.
type volumeState int

const (
	empty    volumeState = iota
	plain                // a server that this image has not prepared, or not completely
	prepared             // a node
)

// Files in PGDATA that mark its state.
const (
	creatingMark = "mtm/creating" // all else in PGDATA is of a first start that did not finish, and no client has seen it
	preparedMark = "mtm/prepared"
	foundingMark = "mtm/founding" // the cluster does not replicate all databases yet
)

// ownOption tells a server that this program has started from any other.
const ownOption = "mtm.container=on"

// openVolume keeps other containers off PGDATA until the file is closed, and clears what an earlier one has left.
func (c *Config) openVolume() (lock *os.File, state volumeState, err error) {
	if err := c.checkLayout(serverMark); err != nil {
		return nil, 0, err
	}
	if os.Geteuid() == 0 {
		return nil, 0, errors.New("PostgreSQL does not run as root: leave the container's user as it is, or name another")
	}
	if err = os.MkdirAll(c.data, 0o700); err == nil {
		err = os.Chmod(c.data, 0o700) // which PostgreSQL demands
	}
	if err == nil {
		lock, err = os.Open(c.data)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("%w. Give the volume to user %d with chown; if that user can only write in it, set PGDATA to a new directory there", err, os.Geteuid())
	}
	if err = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		err = fmt.Errorf("another container is using %s: give each node a volume of its own", c.data)
	}
	if err == nil {
		err = removeStale(filepath.Join(socketDir, ".s.PGSQL."+port+".lock"))
	}
	if err == nil {
		state, err = c.tidy()
	}
	if err != nil {
		return nil, 0, errors.Join(err, lock.Close())
	}
	return lock, state, nil
}

// removeStale removes a lock file of an earlier start. PostgreSQL would refuse to run if the process ID in it is in use again.
func removeStale(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (c *Config) tidy() (volumeState, error) {
	// A server that another program has started knows nothing of the lock: it may still run, and clients may have used it.
	options, err := os.ReadFile(filepath.Join(c.data, "postmaster.opts"))
	foreign := err == nil && !strings.Contains(string(options), ownOption)
	if foreign && c.has("postmaster.pid") {
		return 0, fmt.Errorf("another PostgreSQL may be running in %s: stop it cleanly, or if none is, remove postmaster.pid", c.data)
	}
	if err := removeStale(filepath.Join(c.data, "postmaster.pid")); err != nil {
		return 0, err
	}
	if c.has(creatingMark) && (foreign || c.has(preparedMark)) {
		if err := c.unmark(creatingMark); err != nil {
			return 0, err
		}
	}
	entries, err := os.ReadDir(c.data)
	switch {
	case err != nil:
		return 0, err
	case c.has(preparedMark):
		return prepared, nil
	case c.has(creatingMark):
		return empty, c.clear()
	case c.has(serverMark):
		return plain, nil
	case slices.ContainsFunc(entries, ofServer):
		return 0, fmt.Errorf("%s is neither empty nor a data directory of PostgreSQL: set PGDATA to a directory in it", c.data)
	}
	return empty, nil
}

func ofServer(e fs.DirEntry) bool { return e.Name() != "mtm" && e.Name() != "lost+found" }

// names is the content of preparedMark. As in the official image, the variables count only at the first start.
type names struct {
	User     string `json:"user"`
	Database string `json:"database"`
}

func (c *Config) markPrepared() error {
	text, err := json.Marshal(names{c.user, c.database})
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(c.data, preparedMark), text)
}

func (c *Config) recallNames() error {
	var first names
	text, err := os.ReadFile(filepath.Join(c.data, preparedMark))
	if err == nil {
		err = json.Unmarshal(text, &first)
	}
	if err != nil {
		return fmt.Errorf("%s in %s: %w", preparedMark, c.data, err)
	}
	c.user, c.database = first.User, first.Database
	return nil
}

func (c *Config) has(name string) bool {
	_, err := os.Stat(filepath.Join(c.data, name))
	return err == nil
}

func (c *Config) unmark(name string) error {
	return errors.Join(os.RemoveAll(filepath.Join(c.data, name)), durable.Sync(c.stateDir()))
}

// clear undoes a first start that did not finish. WAL in another directory is the new server's: initdb takes only an empty one.
func (c *Config) clear() error {
	var err error
	for _, dir := range []string{filepath.Join(c.data, "pg_wal"), filepath.Join(c.newServer(), "pg_wal"), c.data} {
		entries, _ := os.ReadDir(dir) // it may not exist yet
		for _, e := range entries {
			if ofServer(e) {
				err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
			}
		}
	}
	if err = errors.Join(err, os.RemoveAll(c.newServer()), durable.Sync(c.data)); err != nil {
		return err
	}
	return c.unmark(creatingMark)
}

// newServer is where initdb works, since it wants an empty directory.
func (c *Config) newServer() string { return filepath.Join(c.stateDir(), "new") }

// adoptNewServer moves that into PGDATA.
func (c *Config) adoptNewServer() error {
	entries, err := os.ReadDir(c.newServer())
	for _, e := range entries {
		err = errors.Join(err, os.Rename(filepath.Join(c.newServer(), e.Name()), filepath.Join(c.data, e.Name())))
	}
	return errors.Join(err, os.Remove(c.newServer()), durable.Sync(c.data))
}
