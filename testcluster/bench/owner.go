package main

import (
	"context"
	"fmt"

	"mtm/internal/testutil/releases"
)

// superuserApplies is the commit of release 0.2.0, which applies a table without users' code as a superuser.
var superuserApplies = releases.Named("0.2.0").Commit

var ownerTarget = target{direction: atLeast, required: 0.9}

func ownerPrograms(choices) error {
	_, err := findProgram("sysbench", "sysbench")
	return err
}

// owner compares sysbench on an ordinary role's table with the same under an earlier mtmd. Both clusters are new.
func (l *lab) owner(ctx context.Context) ([]goal, error) {
	return l.besideEarlier(ctx, superuserApplies, func(clusters []*system) ([]goal, error) { return l.compareOwners(ctx, clusters) })
}

func (l *lab) compareOwners(ctx context.Context, clusters []*system) ([]goal, error) {
	var systems []sysbenchSystem
	for _, s := range clusters {
		if _, err := s.ordinaryRole(ctx); err != nil {
			return nil, err
		}
		one, err := sysbenchOn(s, ordinaryUser)
		if err != nil {
			return nil, err
		}
		systems = append(systems, one)
	}
	heading := section("An ordinary role's table", fmt.Sprintf("sysbench as a role that owns its table, in runs of %d s. "+
		"Processor time is per commit, over all nodes.", l.turnSeconds(5)), "test | system | "+rateColumns+" | "+cpuColumns, 2)
	return l.compareWrites(ctx, systems, heading, "as an ordinary role", ownerTarget)
}

// compareWrites fills the systems, and runs oltp_write_only on them in turns. The second, if there is one, is the baseline of the first.
func (l *lab) compareWrites(ctx context.Context, systems []sysbenchSystem, table, how string, want target) (goals []goal, _ error) {
	for _, s := range systems {
		l.progress("filling " + s.title)
		if err := s.fill(ctx, l.sysbenchTable()); err != nil {
			return nil, fmt.Errorf("%s: %w", s.title, err)
		}
	}
	var cells []sysbenchCell
	for _, clients := range l.clientCounts(1, 16) {
		cells = append(cells, sysbenchCell{"oltp_write_only", clients})
	}
	turns, err := alternate(l.rounds, len(systems), func(i, _ int) ([]sample, error) { return l.sysbenchCells(ctx, systems[i], cells) })
	if err != nil {
		return nil, err
	}
	for c, cell := range cells {
		var rates []series
		for i, s := range systems {
			samples := column(turns[i], c)
			rates = append(rates, seriesOf(samples, rateOf))
			table += fmt.Sprintf("| %s | %s | %s | %s |\n", cell, s.title, rateCells(samples), cpuCells(samples))
		}
		if len(systems) > 1 {
			goals = append(goals, ratioGoal(fmt.Sprintf("sysbench %s, %s", cell, how), want, "tps", rates[0], systems[1].title, rates[1]))
		}
	}
	l.print(table)
	return goals, nil
}
