package recipes

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// playDebian stands in for Debian's programs that manage servers. pg_createcluster puts a server of bin in the place of the node's.
func playDebian(m *recipe, bin string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := strconv.Atoi(path.Base(r.URL.Path))
		if err == nil {
			err = m.c.Dev().ReplacePostgres(r.Context(), id, bin)
		}
		if err != nil {
			_, _ = io.WriteString(w, err.Error())
		}
	}))
	m.t.Cleanup(server.Close)
	m.shim("pg_createcluster", fmt.Sprintf(`exec 3<>/dev/tcp/127.0.0.1/%s
printf 'GET /%%s HTTP/1.0\r\n\r\n' "$NODE" >&3
failure=$(sed '1,/^\r$/d' <&3)
[ -z "$failure" ] || { echo "$failure" >&2; exit 1; }
systemctl start postgresql`, m.port(server.URL)))
	m.shim("pg_ctlcluster", `systemctl "$3" postgresql`)
	m.shim("pg_conftool", "")
	m.shim("pg_renamecluster", "")
	m.shim("pg_dropcluster", "")
}

// TestMajorUpgrade replaces the PostgreSQL of one node after the other while clients write through all gateways.
func TestMajorUpgrade(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	oldest, newest := testcluster.TwoVersions(t)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop", PgBins: []string{oldest}})
	m := openRecipe(t, c, "Upgrade PostgreSQL to a new major version")
	playDebian(m, newest)
	m.replace("mtmctl setup", "mtmctl setup --dev "+c.Dev().Dir()+" --dev-node $NODE")
	m.replace("systemctl start --no-block mtmd", "") // keepRestarting does it
	c.Node(1).Psql("CREATE ROLE app LOGIN PASSWORD 'its own'")
	load := startTickets(t, c)

	for _, id := range []int{3, 2, 1} {
		forNode := strings.NewReplacer("db3", fmt.Sprint("db", id), "drain 3", fmt.Sprint("drain ", id), "reinit 3", fmt.Sprint("reinit ", id))
		run := func(block int) {
			if id == 3 {
				m.next()
			} else {
				m.sh(forNode.Replace(m.blocks[block]))
			}
		}
		loose := load.runAhead(id)
		run(0)
		load.await(1+id%3, 1+(id+1)%3)
		run(1)
		stop := keepRestarting(t, c, id)
		run(2)
		stop()
		load.requireBeyond(id, loose)
		load.awaitAll()
	}
	load.finish()
	m.next()
	major, err := devcluster.MajorVersion(t.Context(), newest)
	require.NoError(t, err)
	for _, n := range c.Nodes() {
		require.Equal(t, newest, n.Info().PgBin)
		require.Equal(t, fmt.Sprint(major, " t"), n.Psql("SELECT concat(current_setting('server_version_num')::int / 10000, ' ', rolpassword IS NOT NULL) FROM pg_authid WHERE rolname = 'app'"))
	}
	m.verify(1, 2, 3)
}
