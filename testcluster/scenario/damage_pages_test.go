package scenario

import (
	"bytes"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const pageSize = 8192

// pageFault is what a disk does to a page of a file.
type pageFault int

const (
	zeroed     pageFault = iota
	garbled              // all of it
	flipped              // a few of its bits
	truncated            // the file ends before it
	rolledBack           // it is as at an earlier time
	pageFaults
)

func (f pageFault) String() string {
	return [...]string{"zeroed", "garbled", "flipped", "truncated", "rolled back"}[f]
}

// apply damages a page of the file at path. old is the file's earlier content.
func (f pageFault) apply(t *testing.T, random *rand.Rand, path string, page int, old []byte) {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	from := page * pageSize
	switch f {
	case zeroed:
		clear(data[from : from+pageSize])
	case garbled:
		for i := range pageSize {
			data[from+i] = byte(random.Uint32())
		}
	case flipped:
		for range 1 + random.IntN(8) {
			data[from+random.IntN(pageSize)] ^= 1 << random.IntN(8)
		}
	case truncated:
		data = data[:from]
	default:
		copy(data[from:], old[from:from+pageSize])
	}
	require.NoError(t, os.WriteFile(path, data, 0o600))
}

// pagesFor lists the pages of the file at path that the fault would change.
func (f pageFault) pagesFor(t *testing.T, path string, old []byte) (pages []int) {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	for page := range len(data) / pageSize {
		from, to := page*pageSize, (page+1)*pageSize
		if f != rolledBack || to <= len(old) && !bytes.Equal(data[from:to], old[from:to]) {
			pages = append(pages, page)
		}
	}
	return pages
}

// filesSQL gives the files of a table, of its TOAST table, and of their indexes and maps.
const filesSQL = `WITH RECURSIVE part (oid, name) AS (SELECT $1::text::regclass::oid, $1::text UNION ALL SELECT p.* FROM part, LATERAL (
		SELECT reltoastrelid, name || ' toast' FROM pg_class WHERE oid = part.oid AND reltoastrelid <> 0 UNION ALL
		SELECT indexrelid, CASE WHEN name = $1 THEN indexrelid::regclass::text ELSE name || ' index' END FROM pg_index WHERE indrelid = part.oid) p)
	SELECT name || fork, path FROM part, unnest('{"",_fsm,_vm}'::text[]) fork, concat(current_setting('data_directory'), '/', pg_relation_filepath(oid), fork) path
	WHERE (pg_stat_file(path, true)).size > 0`

// filesOf gives the paths of a table's files on a node by their names, such as "orders_vm" or "docs toast index", after a checkpoint.
func filesOf(t *testing.T, n *testcluster.Node, table string) (paths map[string]string) {
	t.Helper()
	pg := n.ConnectPg()
	defer func() { require.NoError(t, pg.Close(t.Context())) }()
	execSQL(t, pg, "CHECKPOINT")
	rows, _ := pg.Query(t.Context(), filesSQL, table)
	files, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Name, Path string }])
	require.NoError(t, err)
	paths = map[string]string{}
	for _, f := range files {
		paths[f.Name] = f.Path
	}
	return paths
}

// whileStopped runs harm while a node is down, and waits until the cluster is whole again.
func whileStopped(t *testing.T, c *testcluster.Cluster, id int, harm func()) {
	t.Helper()
	c.Node(id).Stop()
	harm()
	c.Node(id).Start()
	whole(t, c)
}

// damagePage damages one page of a table's file on a node.
func damagePage(t *testing.T, c *testcluster.Cluster, id int, fault pageFault, table, file string, page int) {
	t.Helper()
	path := filesOf(t, c.Node(id), table)[file]
	whileStopped(t, c, id, func() { fault.apply(t, rand.New(rand.NewPCG(1, uint64(id))), path, page, nil) })
}

// setChecksums turns the data checksums of all nodes on or off.
func setChecksums(t *testing.T, c *testcluster.Cluster, on bool) {
	t.Helper()
	for _, n := range c.Nodes() {
		pg := n.ConnectPg()
		if one[bool](t, pg, "SELECT current_setting('data_checksums')::bool") == on {
			continue
		}
		bin, dir := one[string](t, pg, "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), one[string](t, pg, "SHOW data_directory")
		flag := map[bool]string{true: "--enable", false: "--disable"}[on]
		whileStopped(t, c, n.ID, func() {
			out, err := exec.CommandContext(t.Context(), testcluster.Program(bin, "pg_checksums"), flag, "--no-sync", dir).CombinedOutput()
			require.NoError(t, err, string(out))
		})
	}
}
