package testcluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// TestKilledPostgresLeavesNoSharedMemory guards the kernel's limit on segments: every test ends by killing its servers.
func TestKilledPostgresLeavesNoSharedMemory(t *testing.T) {
	t.Parallel()
	n := postgres(t, 1).Node(1)
	const segmentLine = 6 // of postmaster.pid: the key and the id
	lockFile, err := os.ReadFile(filepath.Join(n.Info().PgData, "postmaster.pid"))
	require.NoError(t, err)
	segment, err := strconv.Atoi(strings.Fields(strings.Split(string(lockFile), "\n")[segmentLine])[1])
	require.NoError(t, err)
	stat := func() error {
		_, err := unix.SysvShmCtl(segment, unix.IPC_STAT, new(unix.SysvShmDesc))
		return err
	}
	require.NoError(t, stat())
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", n.Info().PostgresPid))
	require.NoError(t, err)
	file := string(regexp.MustCompile(`/dev/shm/PostgreSQL\.\d+`).Find(maps))
	require.FileExists(t, file)

	n.KillPostgres()
	require.ErrorIs(t, stat(), unix.EINVAL)
	require.NoFileExists(t, file)
}
