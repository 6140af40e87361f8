package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mtm/testcluster/devcluster"
)

//go:embed shop.lua
var shopSource []byte

// shopCell is one transaction of the shop, with its clients on so many nodes.
type shopCell struct {
	kind, title string
	nodes       int
}

// shopCells has the order first, and the plain insert last.
var shopCells = []shopCell{
	{"order", "an order with two items", 1},
	{"order", "the same, clients on all nodes", 3},
	{"reserve", "`SELECT … FOR UPDATE`, then `UPDATE`", 1},
	{"child", "insert with a generated and a foreign key", 1},
	{"serial", "insert with a generated key", 1},
	{"plain", "insert with a given key", 1},
}

// ordinaryTarget is for a transaction's ratio to Galera, divided by that of the plain insert.
var ordinaryTarget = target{direction: atLeast, required: 0.8}

// shopSystem is a contender with the samples of its turns, by round and cell.
type shopSystem struct {
	sysbenchSystem
	turns [][]sample
}

func (s *shopSystem) rates(cell int) series { return seriesOf(column(s.turns, cell), rateOf) }

// shop measures the transactions of an ordinary application, which an ordinary role runs on its own tables.
func (l *lab) shop(ctx context.Context) (_ []goal, err error) {
	ours, err := l.start(ctx, "mtm", devcluster.Options{Nodes: 3, NoProxy: true})
	if err != nil {
		return nil, err
	}
	all := []*system{ours}
	defer func() {
		for _, s := range all {
			err = errors.Join(err, s.stop(ctx))
		}
	}()
	if l.alone {
		return l.compareShops(ctx, all, nil)
	}
	for i, title := range []string{"one server", "two standbys, `remote_apply`"} {
		s, err := l.start(ctx, title, devcluster.Options{Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica"}})
		if err != nil {
			return nil, err
		}
		if all = append(all, s); i == 1 {
			if err := s.addStandbys(ctx); err != nil {
				return nil, err
			}
		}
	}
	g, err := startGalera(ctx, filepath.Join(l.dir, "shop"))
	if err != nil {
		return nil, err
	}
	defer g.stop()
	return l.compareShops(ctx, all, g)
}

// addStandbys gives a single server two synchronous standbys, whose processor time counts with its own.
func (s *system) addStandbys(ctx context.Context) error {
	err := addStandbys(ctx, s.cluster, s.urls[0])
	for _, n := range s.cluster.Info(ctx).Nodes[1:] {
		s.servers = append(s.servers, n.PostgresPid)
	}
	return err
}

func (l *lab) shopScript() string { return filepath.Join(l.dir, "shop.lua") }

// openShop has an ordinary role make the shop's tables in s.
func (l *lab) openShop(ctx context.Context, s *system) (_ *shopSystem, err error) {
	if _, err := s.ordinaryRole(ctx); err != nil {
		return nil, err
	}
	shop := &shopSystem{}
	if shop.sysbenchSystem, err = sysbenchOn(s, ordinaryUser); err != nil {
		return nil, err
	}
	return shop, l.fillShop(ctx, shop)
}

func (l *lab) fillShop(ctx context.Context, s *shopSystem) error {
	l.progress("filling " + s.title)
	if err := os.WriteFile(l.shopScript(), shopSource, 0o644); err != nil {
		return err
	}
	_, err := runProgram(ctx, "sysbench", slices.Concat(s.nodes[0], []string{l.shopScript(), "prepare"})...)
	return err
}

// order runs the shop's orders on one node.
func (s *shopSystem) order(ctx context.Context, script string, clients, seconds int) (sample, error) {
	return s.run(ctx, 1, clients, seconds, "--kind=order", script)
}

// compareShops gives turns to the systems, of which the first is mtm, and to g. g is nil if mtm is measured alone.
func (l *lab) compareShops(ctx context.Context, systems []*system, g *galera) ([]goal, error) {
	var shops []*shopSystem
	for _, s := range systems {
		shop, err := l.openShop(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.title, err)
		}
		shops = append(shops, shop)
	}
	if g != nil {
		shop := &shopSystem{sysbenchSystem: sysbenchOnGalera(g)}
		shop.settle = func(ctx context.Context) error { return g.compare(ctx, "SELECT count(*), sum(stock) FROM sb.products") }
		if err := l.fillShop(ctx, shop); err != nil {
			return nil, fmt.Errorf("%s: %w", shop.title, err)
		}
		shops = append(shops, shop)
	}
	for range l.rounds {
		if err := l.shopTurn(ctx, shops[0]); err != nil {
			return nil, err
		}
		// An idle mtmd exchanges heartbeats and leases. The others must not lose the processor time that this takes.
		for _, s := range shops[1:] {
			if err := systems[0].whileFrozen(ctx, func() error { return l.shopTurn(ctx, s) }); err != nil {
				return nil, err
			}
		}
	}
	return l.reportShops(shops), nil
}

// shopTurn measures every cell once, after a run that does not count, in which workers start and caches fill.
func (l *lab) shopTurn(ctx context.Context, s *shopSystem) error {
	clients := l.clientCounts(16)[0]
	if _, err := s.order(ctx, l.shopScript(), clients, 2); err != nil {
		return err
	}
	var samples []sample
	for _, cell := range shopCells {
		one, err := s.run(ctx, min(cell.nodes, len(s.nodes)), clients, l.turnSeconds(4), "--kind="+cell.kind, l.shopScript())
		if err != nil {
			return err
		}
		l.progress(fmt.Sprintf("%s, %s: %.0f tps", cell.title, s.title, one.rate))
		if samples = append(samples, one); cell.nodes > 1 {
			if err := s.settle(ctx); err != nil {
				return err
			}
		}
	}
	s.turns = append(s.turns, samples)
	return s.settle(ctx)
}

func (l *lab) reportShops(shops []*shopSystem) (goals []goal) {
	table := section("A shop", fmt.Sprintf("sysbench, as a role that owns its tables. %s on one node, runs of %d s. "+
		"Processor time is per commit, over all nodes.", clientsText(l.clientCounts(16)[0]), l.turnSeconds(4)), "transaction | system | "+rateColumns+" | "+cpuColumns, 2)
	for c, cell := range shopCells {
		for _, s := range shops {
			if turns := column(s.turns, c); cell.nodes <= len(s.nodes) {
				table += fmt.Sprintf("| %s | %s | %s | %s |\n", cell.title, s.title, rateCells(turns), cpuCells(turns))
			}
		}
	}
	if l.print(table); l.alone {
		return nil
	}
	ours, galera, plain := shops[0], shops[len(shops)-1], len(shopCells)-1
	share := func(c int) series { return series{median(ours.rates(c)) / median(galera.rates(c))} }
	for c, cell := range shopCells[:plain] {
		if cell.nodes == 1 {
			goals = append(goals, ratioGoal(cell.title, ordinaryTarget, "of Galera", share(c), "with a given key", share(plain)))
		}
	}
	return goals
}
