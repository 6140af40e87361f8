package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	usualSync = 2 * time.Millisecond  // of a disk in a cloud
	longSync  = 22 * time.Millisecond // long enough for the noise in a commit's own time not to matter
	readRate  = 20                    // per second and node: so few that they leave the processors to the writer
)

// linkDelays are one way: between zones, and between regions.
var linkDelays = []time.Duration{time.Millisecond, 20 * time.Millisecond}

// deployedTurn has mean latencies, in milliseconds.
type deployedTurn struct{ alone, beside, read float64 }

// deployment compares what a commit and a read wait for, where disks and links take their time.
func (l *lab) deployment(ctx context.Context) (goals []goal, err error) {
	s := &site{dir: filepath.Join(l.dir, "site")}
	defer func() { err = errors.Join(err, s.stop(ctx)) }()
	if err := s.start(ctx, l); err != nil {
		return nil, err
	}
	systems, err := l.deploy(ctx, s)
	if err != nil {
		return nil, err
	}
	table := section("Slow disks and links", fmt.Sprintf("Every sync takes %s ms longer. One client runs `oltp_update_index` on one of three nodes, in runs of %d s: "+
		"alone, and beside %d point selects a second on each other node. Figures are mean latencies.", number(milliseconds(usualSync)), l.turnSeconds(2), readRate),
		"each link, one way | system | commit, ms | beside readers, ms | their read, ms", 2)
	for _, link := range linkDelays {
		if err := s.delay(ctx, usualSync, link); err != nil {
			return nil, err
		}
		turns, err := alternate(l.rounds, len(systems), func(i, _ int) (deployedTurn, error) { return l.deployedTurn(ctx, systems[i]) })
		if err != nil {
			return nil, err
		}
		for i, system := range systems {
			table += fmt.Sprintf("| %d ms | %s | %s | %s | %s |\n", link.Milliseconds(), system.title, seriesOf(turns[i], func(t deployedTurn) float64 { return t.alone }),
				seriesOf(turns[i], func(t deployedTurn) float64 { return t.beside }), seriesOf(turns[i], func(t deployedTurn) float64 { return t.read }))
		}
	}
	l.print(table)
	syncs, err := l.syncsInARow(ctx, s)
	return []goal{syncs}, err
}

// deploy fills the systems. The settle of each sets it up for its turn.
func (l *lab) deploy(ctx context.Context, s *site) (systems []sysbenchSystem, _ error) {
	for _, pg := range []*system{s.ours, s.standbys} {
		if pg == nil {
			continue
		}
		on, err := sysbenchOn(pg, "")
		if err != nil {
			return nil, err
		}
		on.settle = func(context.Context) error { return nil } // its commits wait for all nodes
		systems = append(systems, on)
	}
	waiting := func(title, level string) sysbenchSystem {
		on := sysbenchOnGalera(s.galera)
		on.title, on.settle = title, func(ctx context.Context) error { return s.galera.setGlobal(ctx, "wsrep_sync_wait = "+level) }
		return on
	}
	if !l.alone {
		systems = append(systems, waiting("Galera, `wsrep_sync_wait = 1`", "1"))
	}
	for _, on := range systems {
		if err := on.fill(ctx, l.sysbenchTable()); err != nil {
			return nil, fmt.Errorf("%s: %w", on.title, err)
		}
	}
	if !l.alone {
		systems = append(systems, waiting("Galera, whose reads may lag", "0"))
	}
	return systems, errors.Join(s.ours.fillAccounts(ctx), s.ours.awaitAllNodes(ctx))
}

// setGlobal changes a setting on all nodes, and waits until they have the same rows.
func (g *galera) setGlobal(ctx context.Context, setting string) error {
	for _, n := range g.nodes {
		if _, err := g.query(ctx, n, "SET GLOBAL "+setting); err != nil {
			return err
		}
	}
	return g.verify(ctx)
}

func (l *lab) deployedTurn(ctx context.Context, s sysbenchSystem) (t deployedTurn, err error) {
	run := func(ms *float64, node, seconds int, test ...string) error {
		args := slices.Concat(s.nodes[node], l.sysbenchTable(), []string{"--time=" + strconv.Itoa(seconds)}, test, []string{"run"})
		one, err := runSysbench(ctx, args, time.Duration(seconds)*time.Second, func() {})
		*ms = latencyOf(one)
		return err
	}
	seconds, update := l.turnSeconds(2), sysbenchTests[0]
	if err := errors.Join(s.settle(ctx), run(new(float64), 0, 1, update), run(&t.alone, 0, seconds, update)); err != nil {
		return t, err
	}
	var clients errgroup.Group
	var reads [2]float64
	for i := range reads {
		clients.Go(func() error {
			return run(&reads[i], 1+i, seconds, "--threads=4", "--rate="+strconv.Itoa(readRate), "oltp_point_select")
		})
	}
	err = errors.Join(run(&t.beside, 0, seconds, update), clients.Wait())
	t.read = (reads[0] + reads[1]) / 2
	l.progress(fmt.Sprintf("%s: %+v", s.title, t))
	return t, err
}

// syncsInARow finds how often a commit waits for a disk: the latency that a delay of each sync adds, divided by that delay.
func (l *lab) syncsInARow(ctx context.Context, s *site) (goal, error) {
	client, err := openSessions(ctx, s.ours.urls[0], 1)
	if err != nil {
		return goal{}, err
	}
	defer client.close(ctx)
	delays := []time.Duration{usualSync, longSync}
	turns, err := alternate(l.rounds, len(delays), func(i, _ int) (sample, error) {
		if err := s.delay(ctx, delays[i], linkDelays[0]); err != nil {
			return sample{}, err
		}
		return client.repeat(ctx, time.Duration(l.turnSeconds(2))*time.Second, updateAccount)
	})
	if err != nil {
		return goal{}, err
	}
	slower, added := median(seriesOf(turns[1], latencyOf))-median(seriesOf(turns[0], latencyOf)), milliseconds(longSync-usualSync)
	return goal{target: target{direction: atMost, required: 4.2}, what: "syncs in a row per commit", figure: slower / added,
		ours: number(slower) + " ms more", beside: "a sync: " + number(added) + " ms more"}, nil
}
