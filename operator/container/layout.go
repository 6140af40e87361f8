package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Where PGDATA lies in a volume depends on the image, its major version and the user. So an empty PGDATA does not mean an empty volume.

const (
	imageHome   = "/var/lib/postgresql" // the volumes of all versions of the image are at or below it
	maxSearched = 100_000               // directories of a volume

	// Files that mark a directory as PGDATA.
	serverMark  = "PG_VERSION"
	refereeMark = "referee/state.db"
)

// ofFileSystem are directories that no user has made.
var ofFileSystem = []string{"lost+found", ".snapshot", ".snapshots", ".zfs"}

// checkLayout fails if PGDATA lacks the data that mark stands for, and another directory of its volume may have them. It changes nothing.
func (c *Config) checkLayout(mark string) error {
	if c.has(preparedMark) || c.has(mark) && !c.has(creatingMark) {
		return nil
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return fmt.Errorf("find the volume of %s: %w", c.data, err)
	}
	data := resolved(filepath.Clean(c.data))
	return searchVolume(volumeOf(data, string(mounts)), data, mark)
}

// resolved follows the links in that part of a path which exists.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolved(parent), filepath.Base(path))
	}
	return path
}

// volumeOf is the directory to search: the image's home, where an engine may nest a volume of its own with the user's, or else the mount
// that holds data. On the container's own file system it is data.
func volumeOf(data, mountinfo string) string {
	if strings.HasPrefix(data+"/", imageHome+"/") {
		return imageHome
	}
	const pointField = 4
	var points []string
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	for line := range strings.Lines(mountinfo) {
		if fields := strings.Split(line, " "); len(fields) > pointField {
			points = append(points, unescape(fields[pointField]))
		}
	}
	for dir := data; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if slices.Contains(points, dir) {
			return dir
		}
	}
	return data
}

// searchVolume fails at the first directory but data that has mark, or cannot be read. It looks into a linked directory, but not below.
func searchVolume(volume, data, mark string) error {
	own := &Config{data: data}
	unfinished := []string{own.newServer(), filepath.Join(data, "base")}
	searched := 0
	return filepath.WalkDir(volume, func(dir string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist), dir == data: // openVolume says what is wrong with that
			return nil
		case err != nil:
			return fmt.Errorf("cannot tell whether the volume has data already: %w. Let user %d read that, or move it out of the volume", err, os.Geteuid())
		case e.Type().IsRegular():
			return nil
		case e.IsDir() && (slices.Contains(ofFileSystem, e.Name()) || slices.Contains(unfinished, dir)):
			return filepath.SkipDir
		case (&Config{data: dir}).has(mark) && resolved(dir) != data:
			return fmt.Errorf("PGDATA is %s and has no data, but %s has%s: set PGDATA to that. To start empty, move those data out of the volume, "+
				"or mount an empty one in its place", data, dir, versionIn(dir))
		}
		if searched++; searched > maxSearched {
			return fmt.Errorf("cannot tell whether %s has data already: it has over %d directories. Give the node a volume of its own", volume, maxSearched)
		}
		return nil
	})
}

// versionIn says which image can use a data directory, if that is known.
func versionIn(dir string) string {
	version, err := os.ReadFile(filepath.Join(dir, serverMark))
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" (for an image with PostgreSQL %.8q)", strings.TrimSpace(string(version)))
}
