package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"golang.org/x/sync/errgroup"

	"mtm/internal/testutil/releases"
	"mtm/testcluster"
)

var tpcbTarget = target{direction: atLeast, required: 0.95} // of the newest release

// tpcb compares conflicting transactions on three nodes with the same under the newest release. Both clusters are new.
func (l *lab) tpcb(ctx context.Context) ([]goal, error) {
	return l.besideEarlier(ctx, releases.Previous().Commit, func(systems []*system) ([]goal, error) { return l.compareTPCB(ctx, systems) })
}

func (l *lab) compareTPCB(ctx context.Context, systems []*system) (goals []goal, _ error) {
	for _, s := range systems {
		l.progress(fmt.Sprintf("filling %s, scale %d", s.title, l.scale))
		if err := l.fillTPCB(ctx, s); err != nil {
			return nil, err
		}
	}
	seconds := l.turnSeconds(5)
	table := section("TPC-B", fmt.Sprintf("`pgbench -M prepared` at scale %d, with clients on all three nodes, in runs of %d s. "+
		"Processor time is per commit, over all nodes, connecting included.", l.scale, seconds), "clients | system | "+rateColumns+" | "+cpuColumns, 2)
	for _, clients := range l.clientCounts(16) {
		turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) {
			s, err := systems[i].metered(func() (sample, error) { return l.tpcbTurn(ctx, systems[i], clients, seconds) })
			l.progress(fmt.Sprintf("TPC-B, %s, %s: %.0f tps", clientsText(clients), systems[i].title, s.rate))
			return s, err
		})
		if err != nil {
			return nil, err
		}
		for i, s := range systems {
			table += fmt.Sprintf("| %d | %s | %s | %s |\n", clients, s.title, rateCells(turns[i]), cpuCells(turns[i]))
		}
		if !l.alone {
			goals = append(goals, ratioGoal("TPC-B on three nodes, "+clientsText(clients), tpcbTarget, "tps", seriesOf(turns[0], rateOf), systems[1].title, seriesOf(turns[1], rateOf)))
		}
	}
	l.print(table)
	return goals, nil
}

// fillTries bounds the attempts to fill a cluster. An election aborts one, and no figure depends on it.
const fillTries = 3

func (l *lab) fillTPCB(ctx context.Context, s *system) error {
	for try := 1; ; try++ {
		_, err := runProgram(ctx, testcluster.Program(l.pgBin, "pgbench"), "-i", "-q", "-s", strconv.Itoa(l.scale), s.urls[0])
		if err == nil {
			return s.settle(ctx)
		}
		before := s.generation
		if failed := s.awaitAllNodes(ctx); failed != nil || s.generation == before || try == fillTries {
			return errors.Join(err, failed)
		}
	}
}

func (l *lab) tpcbTurn(ctx context.Context, s *system, clients, seconds int) (sample, error) {
	shares := shareOut(clients, len(s.urls))
	parts := make([]sample, len(shares))
	g, ctx := errgroup.WithContext(ctx)
	for i, share := range shares {
		g.Go(func() (err error) {
			parts[i], err = l.pgbenchTurn(ctx, s.urls[i], workload{}, share, seconds) // pgbench's default
			return err
		})
	}
	err := g.Wait()
	return together(parts), err
}
