package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
)

// galeraPrograms says where MariaDB and Galera are.
type galeraPrograms struct {
	server, install, client string
	base                    string // MariaDB's basedir
	library                 string
}

func findGalera() (p galeraPrograms, err error) {
	if p.server, err = findProgram("mariadbd", "mariadb-server"); err != nil {
		return p, err
	}
	if p.install, err = findProgram("mariadb-install-db", "mariadb-server"); err != nil {
		return p, err
	}
	if p.client, err = findProgram("mariadb", "mariadb-client-core"); err != nil {
		return p, err
	}
	bases := []string{filepath.Dir(filepath.Dir(p.install))}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		bases = append(bases, filepath.Join(dir, "../root/usr")) // where scripts/deps.sh unpacks
	}
	for _, p.base = range append(bases, "/usr") {
		p.library = filepath.Join(p.base, "lib/galera/libgalera_smm.so")
		if _, err := os.Stat(p.library); err == nil {
			return p, nil
		}
	}
	return p, fmt.Errorf("%s is missing: make bench unpacks it on Debian (package galera-4)", p.library)
}

// galera is three MariaDB nodes, each of which syncs its log at every commit. The database sb belongs to the user sb.
type galera struct {
	galeraPrograms
	processes
	user  string // who runs this program, and is the administrator
	nodes []*galeraNode
}

type galeraNode struct {
	*server
	dir             string
	port, groupPort int
	transferPort    int // for an incremental state transfer
	snapshotPort    int // for a whole one
}

func (n *galeraNode) data() string   { return filepath.Join(n.dir, "data") }
func (n *galeraNode) socket() string { return filepath.Join(n.dir, "socket") }

// galeraPorts is how many ports its nodes need.
const galeraPorts = 12

// startGalera returns when all nodes are in sync.
func startGalera(ctx context.Context, dir string) (*galera, error) {
	ports, err := freePorts(ctx, galeraPorts)
	if err != nil {
		return nil, err
	}
	g, err := planGalera(dir, ports)
	if err != nil {
		return nil, err
	}
	return g, g.start(ctx)
}

func planGalera(dir string, ports []int) (*galera, error) {
	me, err := user.Current()
	if err != nil {
		return nil, err
	}
	g := &galera{user: me.Username}
	for i := range 3 {
		g.nodes = append(g.nodes, &galeraNode{dir: filepath.Join(dir, strconv.Itoa(i+1)),
			port: ports[4*i], groupPort: ports[4*i+1], transferPort: ports[4*i+2], snapshotPort: ports[4*i+3]})
	}
	return g, nil
}

func (g *galera) start(ctx context.Context) (err error) {
	if g.galeraPrograms, err = findGalera(); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			g.stop()
		}
	}()
	if err := g.makeData(ctx); err != nil {
		return err
	}
	for _, n := range g.nodes {
		if err := g.startNode(ctx, n); err != nil {
			return err
		}
	}
	_, err = g.query(ctx, g.nodes[0], "CREATE DATABASE sb; CREATE USER sb@'"+loopback+"'; GRANT ALL ON sb.* TO sb@'"+loopback+"'")
	return err
}

// makeData installs an empty database on the first node. The others get it by a state transfer.
func (g *galera) makeData(ctx context.Context) error {
	owner, err := serverUser()
	if err != nil {
		return err
	}
	for _, n := range g.nodes {
		for _, dir := range []string{n.dir, n.data()} {
			if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, int(owner.Uid), int(owner.Gid))); err != nil {
				return err
			}
		}
	}
	install, err := startServer(ctx, filepath.Join(g.nodes[0].dir, "install.log"), g.install, "--no-defaults", "--basedir="+g.base,
		"--datadir="+g.nodes[0].data(), "--auth-root-socket-user="+g.user, "--skip-test-db", "--skip-name-resolve")
	if err != nil {
		return err
	}
	defer install.stop()
	return install.finish()
}

func (g *galera) startNode(ctx context.Context, n *galeraNode) (err error) {
	group := "gcomm://" // founds the cluster
	if n != g.nodes[0] {
		group += loopbackAddr(g.nodes[0].groupPort)
	}
	n.server, err = startServer(ctx, filepath.Join(n.dir, "log"), g.server,
		"--no-defaults", "--basedir="+g.base, "--datadir="+n.data(), "--socket="+n.socket(),
		"--bind-address="+loopback, "--port="+strconv.Itoa(n.port), "--skip-name-resolve", "--max-connections=300",
		"--binlog-format=ROW", "--innodb-autoinc-lock-mode=2", "--innodb-flush-log-at-trx-commit=1",
		"--wsrep-on=ON", "--wsrep-provider="+g.library, "--wsrep-slave-threads=4", "--wsrep-sst-receive-address="+loopbackAddr(n.snapshotPort),
		"--wsrep-cluster-name=bench"+strconv.Itoa(g.nodes[0].groupPort), "--wsrep-cluster-address="+group,
		"--wsrep-node-name=n"+filepath.Base(n.dir), "--wsrep-node-address="+loopbackAddr(n.groupPort),
		"--wsrep-provider-options=gmcast.listen_addr=tcp://"+loopbackAddr(n.groupPort)+";ist.recv_addr="+loopbackAddr(n.transferPort))
	if err != nil {
		return err
	}
	g.servers = append(g.servers, n.cmd.Process.Pid)
	return n.await(ctx, func(ctx context.Context) error { return g.expectStatus(ctx, n, "wsrep_local_state_comment", "Synced") })
}

func (g *galera) query(ctx context.Context, n *galeraNode, sql string) (string, error) {
	return runProgram(ctx, g.client, "--no-defaults", "--protocol=socket", "--socket="+n.socket(), "--user="+g.user, "-N", "-e", sql)
}

func (g *galera) expectStatus(ctx context.Context, n *galeraNode, name, want string) error {
	got, err := g.query(ctx, n, "SHOW STATUS LIKE '"+name+"'")
	if err == nil && got != name+"\t"+want {
		return fmt.Errorf("status %q, not %s", got, want)
	}
	return err
}

// verify fails unless the three nodes are one cluster with the same rows. It waits for what they have yet to apply.
func (g *galera) verify(ctx context.Context) error {
	return g.compare(ctx, "SELECT count(*), sum(crc32(concat_ws(',', id, k, c, pad))) FROM sb.sbtest1")
}

// compare waits until all nodes have caught up, and requires the same result of query from each.
func (g *galera) compare(ctx context.Context, query string) error {
	sums := map[string]bool{}
	for _, n := range g.nodes {
		if err := g.expectStatus(ctx, n, "wsrep_cluster_size", "3"); err != nil {
			return err
		}
		sum, err := g.query(ctx, n, "SET wsrep_sync_wait = 1; "+query)
		if err != nil {
			return err
		}
		sums[sum] = true
	}
	if len(sums) > 1 {
		return errors.New("the nodes of Galera differ")
	}
	return nil
}

func (g *galera) stop() {
	for _, n := range g.nodes {
		if n.server != nil {
			n.stop()
		}
	}
}
