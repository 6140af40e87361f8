package scenario

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestTranscript is what a training course shows of Postgres Pro's multimaster, in its order: three nodes, a table, a node stopped and back,
// drop_node, two nodes and a referee, one of them stopped and back. At the end, which the course leaves out, it has three nodes again.
func TestTranscript(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 3})
	// status waits until mtm.status() says so, but for the number of the generation, which must only grow.
	gen := 0
	status := func(node int, want string) {
		t.Helper()
		await(t, c, want, func() error {
			row := strings.Split(c.Node(node).Psql("SELECT * FROM mtm.status()"), "|")
			if len(row) != 7 || strings.Join(slices.Delete(slices.Clone(row), 3, 4), "|") != want {
				return fmt.Errorf("it says %q", row)
			}
			now, err := strconv.Atoi(row[3])
			require.NoError(t, err)
			require.Greater(t, now, gen)
			gen = now
			return nil
		})
	}
	rows := func(node int, want string) {
		t.Helper()
		require.Equal(t, want, c.Node(node).Psql("SELECT string_agg(id::text, ' ' ORDER BY id) FROM multimaster_tbl"))
	}
	status(1, "1|online|{1,2,3}|{1,2,3}|{1,2,3}|{1,2,3}")
	c.Node(1).Psql("CREATE TABLE multimaster_tbl (id int PRIMARY KEY)")
	c.Node(1).Psql("INSERT INTO multimaster_tbl VALUES (1),(2),(3)")
	rows(2, "1 2 3")

	c.Node(3).Stop()
	status(1, "1|online|{1,2}|{1,2}|{1,2}|{1,2,3}")
	c.Node(1).Psql("INSERT INTO multimaster_tbl VALUES (11),(22),(33)")
	rows(1, "1 2 3 11 22 33")
	c.Node(3).Start()
	status(3, "3|online|{1,2,3}|{1,2,3}|{1,2,3}|{1,2,3}")
	rows(3, "1 2 3 11 22 33")

	c.Node(1).Psql("SELECT mtm.drop_node(3)")
	require.NoError(t, c.Dev().AddReferee(t.Context()))
	status(2, "2|online|{1,2}|{1,2}|{1,2}|{1,2}")
	rows(2, "1 2 3 11 22 33")
	c.Node(2).Psql("INSERT INTO multimaster_tbl VALUES (111),(222),(333)")
	rows(1, "1 2 3 11 22 33 111 222 333")

	c.Node(1).Stop()
	status(2, "2|online|{2}|{2}|{2}|{1,2}")
	c.Node(2).Psql("INSERT INTO multimaster_tbl VALUES (1111)")
	c.Node(1).Start()
	status(1, "1|online|{1,2}|{1,2}|{1,2}|{1,2}")
	rows(1, "1 2 3 11 22 33 111 222 333 1111")

	id, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
	require.NoError(t, err)
	require.Equal(t, 4, id)
	status(4, "4|online|{1,2,4}|{1,2,4}|{1,2,4}|{1,2,4}")
	rows(4, "1 2 3 11 22 33 111 222 333 1111")
	c.Node(2).Kill()
	status(4, "4|online|{1,4}|{1,4}|{1,4}|{1,2,4}")
	c.Node(4).Psql("INSERT INTO multimaster_tbl VALUES (4)")
	rows(1, "1 2 3 4 11 22 33 111 222 333 1111")
}
