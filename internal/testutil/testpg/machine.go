package testpg

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// enoughMemory is several times what the tests that run at once keep in MemoryDir.
const enoughMemory = 4 << 30

// MemoryDir is the directory for the data of tests that cut no power: $MTM_MEMORY_DIR, else /dev/shm if it has room, else the temporary
// directory. A sync costs nothing in memory, and what a killed process has written stays there as it does in a disk's cache.
func MemoryDir() string {
	if dir := os.Getenv("MTM_MEMORY_DIR"); dir != "" {
		return dir
	}
	var fs unix.Statfs_t
	if unix.Statfs("/dev/shm", &fs) == nil && fs.Bavail*uint64(fs.Bsize) >= enoughMemory {
		return "/dev/shm"
	}
	return os.TempDir()
}

// Program is the path of a program of PostgreSQL: in $MTM_PG_BIN, else the newest of Debian's, else its bare name.
func Program(name string) string {
	if dir := os.Getenv("MTM_PG_BIN"); dir != "" {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); err == nil || name != "psql" && name != "pgbench" { // any version of those will do, and not all packages have them
			return path
		}
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/[1-9][0-9]/bin/" + name)
	if len(found) == 0 {
		return name
	}
	return slices.Max(found)
}

// postgresUser is whom PostgreSQL runs as if we are root, whom it refuses; else nil.
func postgresUser() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, err
	}
	uid, errUID := strconv.ParseUint(u.Uid, 10, 32)
	gid, errGID := strconv.ParseUint(u.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(errUID, errGID)
}

// Chown gives a file to the user that PostgreSQL runs as.
func Chown(path string) error {
	cred, err := postgresUser()
	if cred == nil || err != nil {
		return err
	}
	return os.Chown(path, int(cred.Uid), int(cred.Gid))
}

// freePort finds a port below those of dev clusters and of outgoing connections, so that neither takes it while its server is down.
func freePort() (port int, err error) {
	for range 100 {
		port = 10000 + rand.IntN(10000)
		var l net.Listener
		if l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return port, l.Close()
		}
	}
	return 0, fmt.Errorf("find a free port: %w", err)
}
