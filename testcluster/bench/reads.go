package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// readsTarget is "level with PgBouncer": turns of the same program differ by more than the 5 % that it allows.
var readsTarget = target{direction: atLeast, required: 0.95}

// blockTarget is lower, because the gateway must have PostgreSQL check that a block has only read.
var blockTarget = target{direction: atLeast, required: 0.65}

var readAccount = workload{script: fmt.Sprintf("\\set id random(1, %d)\nSELECT balance FROM accounts WHERE id = :id;\n", accountRows)}

// readBlock is readAccount as a framework sends it.
var readBlock = workload{script: "BEGIN;\n" + readAccount.script + "COMMIT;\n"}

func readsPrograms(c choices) error {
	if c.alone {
		return nil
	}
	_, err := findProgram("pgbouncer", "pgbouncer")
	return err
}

// proxy is a way to node 1's PostgreSQL.
type proxy struct {
	processes
	title, url string
}

// reads compares the gateway with PgBouncer in front of the same PostgreSQL.
func (l *lab) reads(ctx context.Context) (goals []goal, err error) {
	ours, err := l.mtm(ctx)
	if err != nil {
		return nil, err
	}
	if err := ours.fillAccounts(ctx); err != nil {
		return nil, err
	}
	proxies := []proxy{{processes{ours.servers[:1], ours.daemons[:1]}, ours.title, ours.urls[0]}}
	if !l.alone {
		bouncer, address, err := startPgBouncer(ctx, l.dir, ours.cluster.Info(ctx).Nodes[0])
		if err != nil {
			return nil, err
		}
		defer bouncer.stop()
		proxies = append(proxies, proxy{processes{ours.servers[:1], []int{bouncer.cmd.Process.Pid}}, versionOf(ctx, bouncer.cmd.Path), address})
	}
	seconds := l.turnSeconds(3)
	table := section("Reads", fmt.Sprintf("`pgbench -M prepared` selects one of 100,000 rows by its key, in runs of %d s. "+
		"Both proxies reach the same PostgreSQL by its Unix socket; PgBouncer is in session mode. A block has `BEGIN` and `COMMIT` around the `SELECT`. "+
		"Processor time is per read, connecting included.", seconds),
		"clients | through | reads a second | CPU, ms | server | proxy | client", 2)
	type cell struct {
		title   string
		read    workload
		clients int
		target  target
	}
	var cells []cell
	for _, clients := range l.clientCounts(1, 16) {
		cells = append(cells, cell{clientsText(clients), readAccount, clients, readsTarget})
	}
	most := cells[len(cells)-1]
	for _, c := range append(cells, cell{most.title + ", in a block", readBlock, most.clients, blockTarget}) {
		turns, err := alternate(l.rounds, len(proxies), func(i, _ int) (sample, error) {
			s, err := proxies[i].metered(func() (sample, error) { return l.pgbenchTurn(ctx, proxies[i].url, c.read, c.clients, seconds) })
			l.progress(fmt.Sprintf("reads, %s, %s: %.0f a second", c.title, proxies[i].title, s.rate))
			return s, err
		})
		if err != nil {
			return nil, err
		}
		for i, p := range proxies {
			table += fmt.Sprintf("| %s | %s | %s | %s |\n", c.title, p.title, seriesOf(turns[i], rateOf), cpuCells(turns[i]))
		}
		if !l.alone {
			goals = append(goals, ratioGoal("reads, "+c.title, c.target, "tps", seriesOf(turns[0], rateOf), "PgBouncer", seriesOf(turns[1], rateOf)))
		}
	}
	l.print(table)
	return goals, nil
}

func (l *lab) pgbenchTurn(ctx context.Context, url string, w workload, clients, seconds int) (sample, error) {
	r, err := pgbench(ctx, testcluster.Program(l.pgBin, "pgbench"), l.dir, url, w, clients, seconds, l.scale)
	return r.sample(), err
}

// startPgBouncer puts PgBouncer in front of a node's PostgreSQL, and gives the URL for its clients.
func startPgBouncer(ctx context.Context, dir string, node devcluster.NodeInfo) (*server, string, error) {
	program, err := findProgram("pgbouncer", "pgbouncer")
	if err != nil {
		return nil, "", err
	}
	ports, err := freePorts(ctx, 1)
	if err != nil {
		return nil, "", err
	}
	u, err := url.Parse(node.PgURL)
	if err != nil {
		return nil, "", err
	}
	config := filepath.Join(dir, "pgbouncer.ini")
	text := fmt.Sprintf(`[databases]
* = host='%s' port=%s user=%s
[pgbouncer]
listen_addr = %s
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = session
default_pool_size = 200
max_client_conn = 300
`, filepath.Dir(node.PgData), u.Port(), u.User.Username(), loopback, ports[0])
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return nil, "", err
	}
	s, err := startServer(ctx, filepath.Join(dir, "pgbouncer.log"), program, config)
	if err != nil {
		return nil, "", err
	}
	u.Host = loopbackAddr(ports[0])
	if err := s.await(ctx, func(ctx context.Context) error { return execute(ctx, u.String(), "SELECT 1") }); err != nil {
		s.stop()
		return nil, "", err
	}
	return s, u.String(), nil
}
