package container

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Where PGDATA lies in a volume depends on the image, its major version and the user. So an empty PGDATA does not mean an empty volume.

const (
	imageHome   = "/var/lib/postgresql" // the volumes of all versions of the image are at or below it
	olderVolume = imageHome + "/data"   // the volume of the images before firstInHome
	firstInHome = 18                    // the first version of PostgreSQL whose image has its volume at imageHome
	maxSearched = 100_000               // directories of a volume

	// Files that mark a directory as PGDATA.
	serverMark  = "PG_VERSION"
	refereeMark = "referee/state.db"
)

// ofFileSystem are directories that no user has made.
var ofFileSystem = []string{"lost+found", ".snapshot", ".snapshots", ".zfs"}

// checkLayout fails if PGDATA lacks the data that mark stands for, and either another directory of its volume may have them, or new data would not
// be in the user's volume. It changes nothing.
func (c *Config) checkLayout(mark string) error {
	if c.has(preparedMark) || c.has(mark) && !c.has(creatingMark) {
		return nil
	}
	mounts, err := readMounts()
	if err != nil {
		return fmt.Errorf("find the volume of %s: %w", c.data, err)
	}
	data := resolved(filepath.Clean(c.data))
	if err := searchVolume(volumeOf(data, mounts), data, mark); err != nil {
		return err
	}
	return checkKept(data, mounts, os.Getenv)
}

// checkKept fails if data is not in the volume that the user has mounted for it. The engine would put it into an anonymous volume of the image,
// which the next container does not get.
func checkKept(data string, mounts mountPoints, getenv func(string) string) error {
	volume := getenv("MTM_VOLUME")
	major, _ := strconv.Atoi(getenv("PG_MAJOR"))
	if volume == "" && major >= firstInHome && inImageHome(data) && slices.Contains(mounts, olderVolume) {
		volume = olderVolume // this image does not declare it, so it is the user's
	}
	if holder := mounts.holding(data); volume != "" && holder != resolved(filepath.Clean(volume)) {
		return fmt.Errorf("PGDATA is %s, which is not in the volume at %s, so the data would be lost with the container: mount the volume at %s "+
			"(MTM_VOLUME in the compose file), or set PGDATA to a directory in the volume", data, volume, cmp.Or(holder, data))
	}
	return nil
}

func inImageHome(path string) bool { return strings.HasPrefix(path+"/", imageHome+"/") }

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
func volumeOf(data string, mounts mountPoints) string {
	if inImageHome(data) {
		return imageHome
	}
	return cmp.Or(mounts.holding(data), data)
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
