package manual

import (
	"fmt"
	"os/exec"
	"strings"

	"github.com/stretchr/testify/require"
)

// balances runs HAProxy and PgBouncer on the operator's machine, at the address of db4.
func balances(s *site, p *page) {
	haproxy, pgbouncer := p.take("HAProxy", 2), p.take("PgBouncer", 1)
	balancer := s.network + "4"
	for id := 1; id <= 3; id++ {
		m := s.machines[fmt.Sprint("db", id)]
		settings := strings.NewReplacer("0.0.0.0", m.name, "10.0.0.5", balancer).Replace(haproxy[0])
		m.run("cat - /etc/mtm/mtmd.toml >new.toml <<'END'\n" + settings + "END\ncat new.toml >/etc/mtm/mtmd.toml; systemctl restart mtmd")
		s.operator.run("mtmctl wait online")
	}
	local := strings.NewReplacer("bind :", "bind "+balancer+":", "send-proxy-v2", "send-proxy-v2 source "+balancer, "10.0.0.5", balancer, "127.0.0.1", balancer)
	s.operator.run(fmt.Sprintf(`mkdir -p /etc/pgbouncer; cd /etc/pgbouncer; echo '"app" "its own"' >userlist.txt
cat >haproxy.cfg <<'END'
%sEND
cat >pgbouncer.ini <<'END'
%sunix_socket_dir =
END
%s -D -f haproxy.cfg
%s -u postgres pgbouncer.ini >/var/log/mtm-pgbouncer.log 2>&1 &`, local.Replace(haproxy[1]), local.Replace(pgbouncer[0]), s.program("haproxy"), s.program("pgbouncer")))

	psql := func(port int) string {
		return fmt.Sprintf("PGPASSWORD='its own' psql -XqAt -h db4 -p %d -U app shop", port)
	}
	awaitAnswer := func(port int, sql, want string) {
		s.await(fmt.Sprintf("%s on port %d", want, port), func() bool {
			out, _ := s.operator.try(fmt.Sprintf("%s -c %q", psql(port), sql))
			return out == want+"\n"
		})
	}
	const node = "SELECT my_node_id FROM mtm.status()"
	for _, id := range []string{"1", "2", "3"} {
		awaitAnswer(5432, node, id)
	}
	awaitAnswer(5432, "SELECT client_addr FROM mtm.sessions WHERE pid = pg_backend_pid()", "127.0.0.1")
	for _, id := range []string{"1", "2"} {
		s.operator.run("mtmctl switchover " + id)
		awaitAnswer(5434, node, id)
	}

	// The session's node has the most connections, so the cancel request goes to another.
	s.operator.run(psql(5432) + ` -c 'SELECT pg_sleep(170)' 2>cancelled &
		until for db in db1 db2 db3; do psql -XAt -h $db -p 5433 shop -c "SELECT 1 FROM pg_stat_activity WHERE query ~ '^SELECT pg_sleep'"; done | grep 1; do :; done
		kill -INT $!; wait $! || grep 'due to user request' cancelled`)

	awaitAnswer(6432, "SELECT 1", "1")
	require.Equal(s.t, "before\nafter\n", s.operator.run(psql(6432)+` -v ON_ERROR_STOP=1 <<'END'
INSERT INTO greeting VALUES ('before') RETURNING text;
`+node+` \gset
\setenv NODE :my_node_id
\! mtmctl drain $NODE >/dev/null 2>&1
INSERT INTO greeting SELECT 'after' FROM mtm.status() WHERE my_node_id <> :my_node_id RETURNING text;
\! mtmctl drain $NODE --undo >/dev/null 2>&1
END`))
	s.operator.run("mtmctl wait online")
}

// program is the path of one that scripts/deps.sh provides.
func (s *site) program(name string) string {
	path, err := exec.LookPath(name)
	skipOutsideCI(s.t, err)
	return path
}
