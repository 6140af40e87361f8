package releases

import (
	"archive/zip"
	"bytes"
	"embed"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

//go:embed testdata
var archives embed.FS

// Part is a file or a directory in a fixture. All come from a cluster of two nodes and a referee, whose processes were killed.
type Part string

// The directories, as the release has left them.
const (
	DataDir    Part = "data_dir" // of node 1
	RefereeDir Part = "referee"  // the referee's data_dir
	CertDir    Part = "certs"    // after mtmctl cert bundle, for node 1 and a referee
)

// The files that say what those directories must hold. The release's programs or PostgreSQL have answered so before they were killed.
const (
	NodeStatus    Part = "status.json"
	RefereeStatus Part = "referee.json"
	Items         Part = "items.txt" // a line "id md5(body)" for each row of the tables named items, in all databases
)

// The scripts that make a database what node 1's main database was, in this order. They run on any version of PostgreSQL.
const (
	InstallSQL Part = "install.sql" // the transaction in which the release has installed schema mtm, from the server's log
	ObjectsSQL Part = "objects.sql" // the DDL that clients have run, a statement on each line
	StoredSQL  Part = "stored.sql"  // the rows of those tables, and all that was stored about sequences
)

// Archive is the path of the fixture of r, from this package's directory.
func (r Release) Archive() string { return "testdata/" + string(r.Name) + ".zip" }

// Each runs test for every release, as a subtest.
func Each(t *testing.T, test func(*testing.T, Release)) {
	for _, r := range All {
		t.Run(string(r.Name), func(t *testing.T) { test(t, r) })
	}
}

// Read returns a file of the fixture of r.
func (r Release) Read(t testing.TB, file Part) string {
	t.Helper()
	text, err := fs.ReadFile(r.fixture(t), string(file))
	require.NoError(t, err)
	return string(text)
}

// Unpack returns a temporary copy of a directory of the fixture of r.
func (r Release) Unpack(t testing.TB, dir Part) string {
	t.Helper()
	files, err := fs.Sub(r.fixture(t), string(dir))
	require.NoError(t, err)
	path := t.TempDir()
	require.NoError(t, os.CopyFS(path, files))
	return path
}

// UnpackFiles is Unpack for only some files, which saves the time of the journal's log.
func (r Release) UnpackFiles(t testing.TB, dir Part, files ...Part) string {
	t.Helper()
	path := t.TempDir()
	for _, file := range files {
		require.NoError(t, os.WriteFile(filepath.Join(path, string(file)), []byte(r.Read(t, dir+"/"+file)), 0o600))
	}
	return path
}

func (r Release) fixture(t testing.TB) fs.FS {
	t.Helper()
	data, err := archives.ReadFile(r.Archive())
	require.NoError(t, err, "make the fixture: go run ./testcluster/mkfixture %s", r.Name)
	files, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	require.NoError(t, err)
	return files
}
