package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

var ddlTarget = target{atMost, 6, 3}

const (
	tablesPerTurn = 30
	tableColumns  = "(id bigint PRIMARY KEY, v text)"
)

// ddl compares the time of CREATE TABLE with that on one server.
func (l *lab) ddl(ctx context.Context) (goals []goal, err error) {
	systems, err := l.mtmAndSingle(ctx)
	if err != nil {
		return nil, err
	}
	var superusers, ordinary []string
	for _, s := range systems {
		app, err := s.ordinaryRole(ctx)
		if err != nil {
			return nil, err
		}
		superusers, ordinary = append(superusers, s.urls[0]), append(ordinary, app)
	}
	table := section("CREATE TABLE", fmt.Sprintf("One client runs `CREATE TABLE t %s` %d times in a run, whose median counts. "+
		"Processor time is per table, over all nodes.", tableColumns, tablesPerTurn), "by | system | ms | "+cpuColumns, 2)
	for _, by := range []struct {
		role string
		urls []string
	}{{"a superuser", superusers}, {"an ordinary role", ordinary}} {
		turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) {
			s, err := createTables(ctx, systems[i], by.urls[i])
			l.progress(fmt.Sprintf("CREATE TABLE by %s, %s: %.1f ms", by.role, systems[i].title, latencyOf(s)))
			return s, err
		})
		if err != nil {
			return nil, err
		}
		for i, s := range systems {
			table += fmt.Sprintf("| %s | %s | %s | %s |\n", by.role, s.title, seriesOf(turns[i], latencyOf), cpuCells(turns[i]))
		}
		if !l.alone {
			goals = append(goals, ratioGoal("`CREATE TABLE` by "+by.role, ddlTarget, "ms", seriesOf(turns[0], latencyOf), systems[1].title, seriesOf(turns[1], latencyOf)))
		}
	}
	l.print(table)
	return goals, nil
}

// createTables is one turn. It drops its tables, so that every turn meets the same catalog.
func createTables(ctx context.Context, s *system, url string) (sample, error) {
	one, err := openSessions(ctx, url, 1)
	if err != nil {
		return sample{}, err
	}
	defer one.close(ctx)
	var names []string
	create := func(conn *pgx.Conn) error {
		name := fmt.Sprintf("created%d", len(names))
		names = append(names, name)
		return executeOn(ctx, conn, "CREATE TABLE "+name+" "+tableColumns)
	}
	if err := create(one[0]); err != nil { // fills the session's caches
		return sample{}, err
	}
	result, err := s.metered(func() (sample, error) {
		var latencies []time.Duration
		start := time.Now()
		for range tablesPerTurn {
			began := time.Now()
			if err := create(one[0]); err != nil {
				return sample{}, err
			}
			latencies = append(latencies, time.Since(began))
		}
		return sampleOf(latencies, time.Since(start)), nil
	})
	if err != nil {
		return sample{}, err
	}
	return result, executeOn(ctx, one[0], "DROP TABLE "+strings.Join(names, ", "))
}
