package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/testcluster/devcluster"
	"mtm/testcluster/faultdisk"
	"mtm/testcluster/faultproxy"
)

//go:embed distance.c.txt
var distanceSource []byte

// site is mtm, Galera and a primary with two standbys, whose syncs and links can all be delayed.
type site struct {
	dir      string
	ours     *system
	standbys *system // nil if mtm is measured alone; Galera then does not run
	galera   *galera
	control  string // of the proxy for these two
	proxy    errgroup.Group
	cancel   context.CancelFunc
}

// anyLink is the name of all links of that proxy.
var anyLink = faultproxy.Direction{From: 1, To: 2}

// start is followed by stop, also after an error.
func (s *site) start(ctx context.Context, l *lab) error {
	ports, err := freePorts(ctx, galeraPorts+5)
	if err != nil {
		return err
	}
	proxies := ports[galeraPorts:] // for Galera's nodes, the primary, and control
	if s.galera, err = planGalera(filepath.Join(s.dir, "galera"), ports); err != nil {
		return err
	}
	undo, err := s.preload(ctx, proxies)
	if err != nil {
		return err
	}
	defer undo()
	if s.ours, err = l.start(ctx, "mtm", devcluster.Options{Nodes: 3, MtmdEnv: []string{"MTM_FAULT_DISK=" + s.dir}}); err != nil || l.alone {
		return err
	}
	if s.standbys, err = l.start(ctx, "two standbys, `remote_apply`", devcluster.Options{Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica"}}); err != nil {
		return err
	}
	if err := errors.Join(s.startProxy(ctx, proxies), addStandbys(ctx, s.standbys.cluster, s.standbys.urls[0])); err != nil {
		return err
	}
	for _, n := range s.standbys.cluster.Info(ctx).Nodes[1:] {
		s.standbys.urls = append(s.standbys.urls, n.PgURL)
		follow := fmt.Sprintf("ALTER SYSTEM SET primary_conninfo = 'host=%s port=%d user=postgres application_name=standby%d'", loopback, proxies[3], n.ID)
		if err := execute(ctx, n.PgURL, follow, "SELECT pg_reload_conf()"); err != nil {
			return err
		}
	}
	return s.galera.start(ctx)
}

// preload builds the library, and gives it to all programs that start before undo.
func (s *site) preload(ctx context.Context, proxies []int) (undo func(), _ error) {
	source, library, nodes := filepath.Join(s.dir, "distance.c"), filepath.Join(s.dir, "distance.so"), s.galera.nodes
	if err := errors.Join(os.MkdirAll(s.dir, 0o755), os.WriteFile(source, distanceSource, 0o644)); err != nil {
		return nil, err
	}
	_, err := runProgram(ctx, "cc", "-shared", "-fPIC", "-O2", "-o", library, source, fmt.Sprintf("-DFAULT=%q", filepath.Join(s.dir, "fault")),
		fmt.Sprintf("-DPORTS=%d,%d,%d", nodes[0].groupPort, nodes[1].groupPort, nodes[2].groupPort),
		fmt.Sprintf("-DPROXIES=%d,%d,%d", proxies[0], proxies[1], proxies[2]))
	if err != nil {
		return nil, err
	}
	before := os.Getenv("LD_PRELOAD")
	return func() { _ = os.Setenv("LD_PRELOAD", before) }, os.Setenv("LD_PRELOAD", library)
}

func (s *site) startProxy(ctx context.Context, ports []int) error {
	primary, err := url.Parse(s.standbys.urls[0])
	if err != nil {
		return err
	}
	links := []faultproxy.Link{{Direction: anyLink, Listen: loopbackAddr(ports[3]), Upstream: primary.Host}}
	for i, n := range s.galera.nodes {
		links = append(links, faultproxy.Link{Direction: anyLink, Listen: loopbackAddr(ports[i]), Upstream: loopbackAddr(n.groupPort)})
	}
	s.control = loopbackAddr(ports[4])
	p, err := faultproxy.New(s.control, links)
	if err == nil {
		ctx, s.cancel = context.WithCancel(ctx)
		s.proxy.Go(func() error { return p.Run(ctx) })
	}
	return err
}

// delay sets what each sync takes longer, and each link in each direction.
func (s *site) delay(ctx context.Context, sync, link time.Duration) error {
	err := errors.Join(faultdisk.Set(s.dir, fmt.Sprint("slow ", sync.Microseconds())), s.ours.delay(ctx, 2*link))
	if err != nil || s.control == "" {
		return err
	}
	return faultproxy.Client{Control: s.control}.Set(ctx, map[faultproxy.Direction]faultproxy.Rule{anyLink: {Delay: link}, anyLink.Reverse(): {Delay: link}})
}

func (s *site) stop(ctx context.Context) error {
	err := errors.Join(s.ours.stop(ctx), s.standbys.stop(ctx))
	if s.galera != nil {
		s.galera.stop()
	}
	if s.cancel != nil {
		s.cancel()
	}
	return errors.Join(err, s.proxy.Wait())
}
