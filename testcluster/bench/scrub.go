package main

import (
	"context"
	"errors"
	"fmt"

	"mtm/admin/overview"
	"mtm/proto/mtmpb"
	"mtm/testcluster/devcluster"
)

// scrubTarget is for the percentage of its rate that a load loses to a scrub at its default pace.
var scrubTarget = target{direction: atMost, required: 5}

// scrub measures the shop's orders beside a scrub that never rests. At its default pace it rests for half a minute at a time, and costs less than
// turns differ.
func (l *lab) scrub(ctx context.Context) (_ []goal, err error) {
	s, err := l.start(ctx, "mtm", devcluster.Options{Nodes: 3, NoProxy: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.stop(ctx)) }()
	shop, err := l.openShop(ctx, s)
	if err == nil {
		err = execute(ctx, s.urls[0], fmt.Sprintf("INSERT INTO notes SELECT generate_series(1, %d), 1", 5*l.tableRows))
	}
	if err != nil {
		return nil, err
	}
	usual, err := s.changeScrub(ctx, &mtmpb.ScrubChange{})
	if err != nil {
		return nil, err
	}
	clients, seconds := l.clientCounts(16)[0], l.turnSeconds(5)
	turns, err := alternate(l.rounds, 2, func(i, _ int) (sample, error) {
		change := &mtmpb.ScrubChange{Start: i == 1, Paused: new(i == 0), Percent: new(uint32(100)), EverySeconds: new(int64(1))}
		if _, err := s.changeScrub(ctx, change); err != nil {
			return sample{}, err
		}
		if _, err := shop.order(ctx, l.shopScript(), clients, 2); err != nil { // the scrub begins or ends meanwhile
			return sample{}, err
		}
		return shop.order(ctx, l.shopScript(), clients, seconds)
	})
	if err != nil {
		return nil, err
	}
	paused, working := seriesOf(turns[0], rateOf), seriesOf(turns[1], rateOf)
	l.print(section("The scrub", fmt.Sprintf("The shop's orders, %s, in runs of %d s. Processor time is per commit, over all nodes.", clientsText(clients), seconds),
		"the scrub | "+rateColumns+" | "+cpuColumns, 1) +
		fmt.Sprintf("| is paused | %s | %s |\n| works all the time | %s | %s |\n", rateCells(turns[0]), cpuCells(turns[0]), rateCells(turns[1]), cpuCells(turns[1])))
	return []goal{{
		target: scrubTarget, what: fmt.Sprintf("percent of its rate that a load loses to a scrub that works %d %% of the time", usual.Percent),
		ours: number(median(working)) + " tps", beside: "paused: " + number(median(paused)) + " tps",
		figure: float64(usual.Percent) * (1 - median(working)/median(paused)),
	}}, nil
}

func (s *system) changeScrub(ctx context.Context, change *mtmpb.ScrubChange) (overview.Scrub, error) {
	nodes, done, err := s.cluster.AdminNodes()
	if err != nil {
		return overview.Scrub{}, err
	}
	defer done()
	return nodes[0].Admin.ChangeScrub(ctx, change)
}
