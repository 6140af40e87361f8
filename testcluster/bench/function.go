package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

var functionTarget = target{direction: atLeast, required: 0.8}

// function measures what it costs that the peers must run an ordinary role's code with that role's rights.
func (l *lab) function(ctx context.Context) (goals []goal, err error) {
	ours, err := l.mtm(ctx)
	if err != nil {
		return nil, err
	}
	app, err := ours.ordinaryRole(ctx)
	if err != nil {
		return nil, err
	}
	err = execute(ctx, app, "CREATE FUNCTION positive(n int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n > 0; END'",
		"CREATE TABLE with_function (id bigint PRIMARY KEY, n int CHECK (positive(n)))", "CREATE TABLE without_function (id bigint PRIMARY KEY, n int CHECK (n > 0))")
	if err != nil {
		return nil, err
	}
	counts := l.clientCounts(1, 16)
	all, err := openSessions(ctx, app, slices.Max(counts))
	if err != nil {
		return nil, err
	}
	defer all.close(ctx)
	checks, inserts := []string{"its own function", "an operator"}, []transaction{insertInto("with_function"), insertInto("without_function")}
	for _, insert := range inserts {
		if _, err := all.repeat(ctx, warmUp, insert); err != nil {
			return nil, err
		}
	}
	seconds := l.turnSeconds(2)
	table := section("A role's own function in a CHECK", fmt.Sprintf("An ordinary role inserts single rows into its own table on one node, in runs of %d s. "+
		"The function is in PL/pgSQL. Processor time is per commit, over all nodes.", seconds), "clients | the CHECK calls | tps | "+cpuColumns, 2)
	for _, clients := range counts {
		turns, err := alternate(l.rounds, len(inserts), func(i, _ int) (sample, error) {
			s, err := ours.metered(func() (sample, error) {
				return all[:clients].repeat(ctx, time.Duration(seconds)*time.Second, inserts[i])
			})
			l.progress(fmt.Sprintf("CHECK with %s, %s: %.0f tps", checks[i], clientsText(clients), s.rate))
			return s, err
		})
		if err != nil {
			return nil, err
		}
		for i, check := range checks {
			table += fmt.Sprintf("| %d | %s | %s | %s |\n", clients, check, seriesOf(turns[i], rateOf), cpuCells(turns[i]))
		}
		goals = append(goals, ratioGoal("inserts with the role's own function in a CHECK, "+clientsText(clients), functionTarget,
			"tps", seriesOf(turns[0], rateOf), "without it", seriesOf(turns[1], rateOf)))
	}
	l.print(table)
	return goals, nil
}

func insertInto(table string) transaction {
	var last atomic.Int64
	sql := "INSERT INTO " + table + " VALUES ($1, 1)"
	return func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql, last.Add(1))
		return err
	}
}
