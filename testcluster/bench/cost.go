package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// What is asked of a lone commit, and of a row in bulk.
var (
	originCalls = target{direction: atMost, required: 40}
	peerCalls   = target{direction: atMost, required: 28}
	daemonShare = target{direction: atMost, required: 0.6} // of release 0.2.0
	rowCost     = target{direction: atMost, required: 10}  // µs of all daemons, in a load
)

// costTurn is one turn of one system with one number of clients.
type costTurn struct {
	sample
	origin, peer part // the latter is the mean of the other nodes
}

// cost tells what each node spends on a commit, beside an earlier mtmd and a primary with two synchronous standbys.
func (l *lab) cost(ctx context.Context) (goals []goal, err error) {
	systems, err := l.costSystems(ctx)
	defer func() {
		for _, s := range systems {
			err = errors.Join(err, s.stop(ctx))
		}
	}()
	if err != nil {
		return nil, err
	}
	clients := l.clientCounts(1, 16)
	turns, err := alternate(l.rounds, len(systems), func(i, round int) ([]costTurn, error) { return l.costTurns(ctx, systems[i], clients, round == 0) })
	if err != nil {
		return nil, err
	}
	table := section("What a commit costs each node", fmt.Sprintf("`oltp_update_index` on one node, in runs of %d s. All figures are per commit; the last four "+
		"are of mtmd. System calls are counted only for root.", l.turnSeconds(5)),
		"clients | system | node | "+rateColumns+" | PostgreSQL, ms | mtmd, ms | system calls | sleeps | messages | syncs", 3)
	for c, n := range clients {
		for i, s := range systems {
			cell := column(turns[i], c)
			var samples []sample
			for _, t := range cell {
				samples = append(samples, t.sample)
			}
			table += fmt.Sprintf("| %d | %s | origin | %s | %s |\n", n, s.title, rateCells(samples), partCells(cell, func(t costTurn) part { return t.origin }))
			table += fmt.Sprintf("| | | each other | | | %s |\n", partCells(cell, func(t costTurn) part { return t.peer }))
		}
	}
	l.print(table)
	row, err := l.costOfRow(ctx, systems[0])
	return append(l.costGoals(clientsText(clients[0]), systems, turns), row), err
}

// costOfRow is the daemons' processor time in a load that has no clients beside it.
func (l *lab) costOfRow(ctx context.Context, s *system) (goal, error) {
	rows := l.largeRows(500_000)
	turns, err := alternate(l.rounds, 1, func(int, int) (sample, error) {
		if err := execute(ctx, s.urls[0], "DROP TABLE IF EXISTS big", createBig); err != nil {
			return sample{}, err
		}
		return s.metered(func() (sample, error) {
			return sample{}, errors.Join(execute(ctx, s.urls[0], fillBig(rows)), s.settle(ctx))
		})
	})
	if err != nil {
		return goal{}, err
	}
	each := seriesOf(turns[0], func(t sample) float64 { return 1000 * milliseconds(t.cpu.daemons) / float64(rows) })
	return goal{target: rowCost, what: fmt.Sprintf("processor time of mtmd for each of %d loaded rows, µs", rows), ours: each.String() + " µs", beside: "–", figure: median(each)}, nil
}

// costGoals is about the first number of clients. turns are by system, round and number of clients.
func (l *lab) costGoals(clients string, systems []*system, turns [][][]costTurn) (goals []goal) {
	ours := column(turns[0], 0)
	calls := func(who string, want target, of func(costTurn) float64) {
		if n := median(seriesOf(ours, of)); !math.IsNaN(n) {
			goals = append(goals, goal{target: want, what: "system calls of " + who + " per commit, " + clients, ours: number(n), beside: "–", figure: n})
		}
	}
	calls("the origin's mtmd", originCalls, func(t costTurn) float64 { return t.origin.calls })
	calls("each other mtmd", peerCalls, func(t costTurn) float64 { return t.peer.calls })
	if l.alone {
		return goals
	}
	all := func(t costTurn) float64 { return t.origin.daemon + 2*t.peer.daemon }
	return append(goals, ratioGoal("processor time of mtmd per commit, "+clients, daemonShare, "ms", seriesOf(ours, all), systems[1].title, seriesOf(column(turns[1], 0), all)))
}

func partCells(turns []costTurn, of func(costTurn) part) (cells string) {
	for _, figure := range []func(part) float64{
		func(p part) float64 { return p.server }, func(p part) float64 { return p.daemon }, func(p part) float64 { return p.calls },
		func(p part) float64 { return p.sleeps }, func(p part) float64 { return p.messages }, func(p part) float64 { return p.syncs },
	} {
		if n := median(seriesOf(turns, func(t costTurn) float64 { return figure(of(t)) })); n > 0 {
			cells += " | " + number(n)
		} else {
			cells += " | –"
		}
	}
	return cells[len(" | "):]
}

// costSystems also gives those that it has started before an error.
func (l *lab) costSystems(ctx context.Context) (systems []*system, err error) {
	start := func(title string, o devcluster.Options) {
		var s *system
		if err == nil {
			s, err = l.start(ctx, title, o)
		}
		systems = append(systems, s)
	}
	if start("mtm", devcluster.Options{Nodes: 3, NoProxy: true}); err != nil || l.alone {
		return systems, err
	}
	earlier := cmp.Or(l.against, superuserApplies)
	l.progress("building " + earlier)
	dir, err := testcluster.BuildRelease(ctx, earlier)
	start(earlier, devcluster.Options{Nodes: 3, NoProxy: true, Mtmd: filepath.Join(dir, "mtmd")})
	if start("two synchronous standbys", devcluster.Options{Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica"}}); err != nil {
		return systems, err
	}
	primary := systems[len(systems)-1]
	err = addStandbys(ctx, primary.cluster, primary.urls[0])
	for _, n := range primary.cluster.Info(ctx).Nodes[1:] {
		primary.servers = append(primary.servers, n.PostgresPid)
	}
	return systems, errors.Join(err, systems[0].awaitAllNodes(ctx), systems[1].awaitAllNodes(ctx)) // elections before the first turn do no harm
}

// costTurns runs a turn for each number of clients, after one that does not count.
func (l *lab) costTurns(ctx context.Context, s *system, clients []int, fill bool) (turns []costTurn, err error) {
	on, err := sysbenchOn(s, "")
	if err == nil && fill {
		err = on.fill(ctx, l.sysbenchTable())
	}
	if err == nil {
		_, err = l.sysbenchTurn(ctx, on, sysbenchTests[0], slices.Max(clients), 1)
	}
	for i := 0; err == nil && i < len(clients); i++ {
		var t costTurn
		var parts []part
		t.sample, parts, err = s.partsOf(ctx, func() (sample, error) { return l.sysbenchTurn(ctx, on, sysbenchTests[0], clients[i], l.turnSeconds(5)) })
		if err == nil {
			t.origin, t.peer = parts[0], parts[1].each(parts[2], func(a, b float64) float64 { return (a + b) / 2 })
			turns = append(turns, t)
		}
	}
	return turns, err
}
