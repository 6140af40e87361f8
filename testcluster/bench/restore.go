package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// dumpedSQL makes a table of the dump, with its number and that of its parent.
const dumpedSQL = `CREATE TABLE t%[1]d (id bigint PRIMARY KEY, parent bigint REFERENCES t%[2]d, name text NOT NULL DEFAULT '', made timestamptz DEFAULT now());
	CREATE INDEX ON t%[1]d (parent); INSERT INTO t%[1]d SELECT g, g FROM generate_series(1, 10) g`

// restore compares the time of pg_restore for many small tables with that on one server. Each turn has new servers.
func (l *lab) restore(ctx context.Context) ([]goal, error) {
	tables, dump := max(1, l.largeRows(1_000_000)/1000), filepath.Join(l.dir, "tables.dump")
	titles := []string{"mtm", "one server"}
	options := []devcluster.Options{{Nodes: 3, NoProxy: true}, {Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica"}}}
	on := func(i int, do func(url string) error) (sample, error) {
		s, err := l.start(ctx, titles[i], options[i])
		if err != nil {
			return sample{}, err
		}
		one, err := s.metered(func() (sample, error) {
			start := time.Now()
			err := do(s.urls[0])
			return sample{count: tables, latency: time.Since(start)}, err
		})
		return one, errors.Join(err, s.stop(ctx))
	}
	if _, err := on(1, func(url string) error { return l.makeDump(ctx, url, dump, tables) }); err != nil {
		return nil, err
	}
	if l.alone {
		titles = titles[:1]
	}
	turns, err := alternate(l.rounds, len(titles), func(i, _ int) (sample, error) {
		return on(i, func(url string) error {
			_, err := runProgram(ctx, testcluster.Program(l.pgBin, "pg_restore"), "--exit-on-error", "--dbname", url, dump)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	took := func(i int) series { return seriesOf(turns[i], func(s sample) float64 { return s.latency.Seconds() }) }
	table := section("A restore", fmt.Sprintf("`pg_restore` loads %d tables, each with ten rows, two indexes and a foreign key. Processor time is per table, over all nodes.",
		tables), "system | s | "+cpuColumns, 1)
	for i, title := range titles {
		table += fmt.Sprintf("| %s | %s | %s |\n", title, took(i), cpuCells(turns[i]))
	}
	if l.print(table); l.alone {
		return nil, nil
	}
	return []goal{ratioGoal(fmt.Sprintf("restore of %d tables", tables), target{direction: atMost, required: 10}, "s", took(0), titles[1], took(1))}, nil
}

func (l *lab) makeDump(ctx context.Context, url, path string, tables int) error {
	statements := make([]string, tables)
	for i := range statements {
		statements[i] = fmt.Sprintf(dumpedSQL, i, i/2)
	}
	if err := execute(ctx, url, statements...); err != nil {
		return err
	}
	_, err := runProgram(ctx, testcluster.Program(l.pgBin, "pg_dump"), "--format=custom", "--file", path, url)
	return err
}
