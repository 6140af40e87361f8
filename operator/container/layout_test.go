package container

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func volumeWith(t *testing.T, files ...string) string {
	t.Helper()
	volume := resolved(t.TempDir())
	for _, file := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(volume, file)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(volume, file), []byte("15\n"), 0o600))
	}
	return volume
}

func TestDataInAnotherLayoutAreNamed(t *testing.T) {
	layouts := []string{".", "data", "data/pgdata", "mtm", "18/docker", "19/docker", "data/18/docker"}
	for _, mark := range []string{serverMark, refereeMark} {
		for _, old := range layouts {
			volume := volumeWith(t, filepath.Join(old, mark))
			for _, data := range layouts {
				if err := searchVolume(volume, filepath.Join(volume, data), mark); data == old {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, "but "+filepath.Join(volume, old)+" has", data)
				}
			}
		}
	}
}

func TestAnUnfinishedStartIsNoOtherLayout(t *testing.T) {
	volume := volumeWith(t, creatingMark, serverMark, "base/1/PG_VERSION", "mtm/new/PG_VERSION", ".snapshot/daily/PG_VERSION")
	require.NoError(t, os.Symlink(".", volume+"/data"))
	require.NoError(t, searchVolume(volume, volume, serverMark))
	require.NoError(t, os.Symlink(volumeWith(t, serverMark), volume+"/linked"))
	require.ErrorContains(t, searchVolume(volume, volume, serverMark), `linked has (for an image with PostgreSQL "15")`)
}

func TestOnlyAnEmptyStartIsRefused(t *testing.T) {
	require.NoError(t, (&Config{data: volumeWith(t, serverMark, "old/PG_VERSION")}).checkLayout(serverMark))
	c := &Config{data: volumeWith(t, serverMark, creatingMark, "old/PG_VERSION")}
	_, _, err := c.openVolume()
	require.ErrorContains(t, err, "out of the volume")
	require.True(t, c.has("old/PG_VERSION"))
}

func TestVolumeOf(t *testing.T) {
	const mounts = "1 0 8:1 / / rw\n2 1 8:1 /a /my\\040disk rw\n3 2 8:1 /b /my\\040disk/own rw\n4 1 8:1 /c /var/lib/postgresql/data rw\n"
	for data, want := range map[string]string{
		"/var/lib/postgresql/data": imageHome, "/my disk/18/docker": "/my disk", "/my disk/own": "/my disk/own", "/srv/pg": "/srv/pg",
	} {
		require.Equal(t, want, volumeOf(data, parseMounts(mounts)))
	}
}

func TestNewDataMustBeInTheUsersVolume(t *testing.T) {
	const data18 = imageHome + "/18/docker"
	both := mountPoints{"/", imageHome, olderVolume}
	for name, c := range map[string]struct {
		data, major, volume string
		mounts              mountPoints
		advice              string // empty: the node starts
	}{
		"15 in compose":            {olderVolume, "15", olderVolume, mountPoints{"/", olderVolume}, ""},
		"18 in compose":            {data18, "18", imageHome + "/", mountPoints{"/", imageHome}, ""},
		"15 in the layout of 18":   {imageHome + "/15/docker", "15", "", both, ""},
		"18 in the layout of 15":   {olderVolume, "18", "", both, ""},
		"18 in the chart":          {"/data/postgres", "18", "/data", mountPoints{"/", imageHome, "/data"}, ""},
		"18 with the volume of 15": {data18, "18", "", both, imageHome + " "},
		"18 with compose's volume": {data18, "18", olderVolume, both, imageHome + " "},
		"15 with the volume of 18": {olderVolume, "15", imageHome, both, olderVolume + " "},
		"in no volume":             {"/srv/pg", "15", "/data", mountPoints{"/", "/data"}, "/srv/pg "},
	} {
		env := environment{"PG_MAJOR": c.major, "MTM_VOLUME": c.volume}
		if err := checkKept(c.data, c.mounts, func(name string) string { return env[name] }); c.advice == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, "mount the volume at "+c.advice, name)
		}
	}
}
