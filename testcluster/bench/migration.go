package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

var migrationTarget = target{direction: atMost, required: 4}

// migrationTables is how many tables a turn of the usual length creates.
const migrationTables = 300

// migration compares the time of many tables in one transaction with that on one server.
func (l *lab) migration(ctx context.Context) ([]goal, error) {
	systems, err := l.mtmAndSingle(ctx)
	if err != nil {
		return nil, err
	}
	const usualSeconds = 10
	tables := migrationTables * l.turnSeconds(usualSeconds) / usualSeconds
	turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) {
		s, err := migrate(ctx, systems[i], tables)
		l.progress(fmt.Sprintf("%d tables in one transaction, %s: %.0f ms", tables, systems[i].title, latencyOf(s)))
		return s, err
	})
	if err != nil {
		return nil, err
	}
	table := section("A migration", fmt.Sprintf("One transaction runs `CREATE TABLE t %s` %d times. Processor time is per table, over all nodes.",
		tableColumns, tables), "system | ms | "+cpuColumns, 1)
	for i, s := range systems {
		table += fmt.Sprintf("| %s | %s | %s |\n", s.title, seriesOf(turns[i], latencyOf), cpuCells(turns[i]))
	}
	if l.print(table); l.alone {
		return nil, nil
	}
	return []goal{ratioGoal(fmt.Sprintf("%d tables in one transaction", tables), migrationTarget, "ms",
		seriesOf(turns[0], latencyOf), systems[1].title, seriesOf(turns[1], latencyOf))}, nil
}

// migrate is one turn. It drops its tables, so that every turn meets the same catalog.
func migrate(ctx context.Context, s *system, tables int) (sample, error) {
	one, err := openSessions(ctx, s.urls[0], 1, "CREATE SCHEMA migrated")
	if err != nil {
		return sample{}, err
	}
	defer one.close(ctx)
	var statements []string
	for i := range tables {
		statements = append(statements, fmt.Sprintf("CREATE TABLE migrated.t%d %s", i, tableColumns))
	}
	result, err := s.metered(func() (sample, error) {
		start := time.Now()
		err := executeOn(ctx, one[0], slices.Concat([]string{"BEGIN"}, statements, []string{"COMMIT"})...)
		return sample{count: tables, latency: time.Since(start)}, err
	})
	if err != nil {
		return sample{}, err
	}
	return result, executeOn(ctx, one[0], "DROP SCHEMA migrated CASCADE")
}
