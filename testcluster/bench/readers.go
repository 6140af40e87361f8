package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// readers compares a cluster that has readers on all nodes, and so gets no pledges, with one of an earlier mtmd.
func (l *lab) readers(ctx context.Context) ([]goal, error) {
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) (goals []goal, _ error) {
		for _, s := range systems {
			if err := s.fillAccounts(ctx); err != nil {
				return nil, err
			}
		}
		turns, err := alternate(l.rounds, len(systems), func(i, _ int) ([]sample, error) { return l.readAndWrite(ctx, systems[i]) })
		if err != nil {
			return nil, err
		}
		table := section("Readers on all nodes", fmt.Sprintf("One client on each node selects single rows, while %d on one node update them, in runs of %d s.",
			mixedWriters, l.turnSeconds(5)), "kind | system | per second", 2)
		for k, kind := range []string{"reads", "writes"} {
			rates := func(i int) series { return seriesOf(column(turns[i], k), rateOf) }
			for i, s := range systems {
				table += fmt.Sprintf("| %s | %s | %s |\n", kind, s.title, rates(i))
			}
			if !l.alone {
				goals = append(goals, ratioGoal(kind+", with readers on all nodes", target{direction: atLeast, required: 0.9}, "tps", rates(0), systems[1].title, rates(1)))
			}
		}
		l.print(table)
		return goals, nil
	})
}

const mixedWriters = 4

// readAndWrite is one turn, and gives a sample of each.
func (l *lab) readAndWrite(ctx context.Context, s *system) ([]sample, error) {
	writers, err := openSessions(ctx, s.urls[0], mixedWriters)
	defer writers.close(ctx)
	var readers sessions
	for _, url := range s.urls {
		one, failure := openSessions(ctx, url, 1)
		readers, err = append(readers, one...), errors.Join(err, failure)
	}
	defer readers.close(ctx)
	samples := make([]sample, 2)
	for _, length := range []time.Duration{warmUp, time.Duration(l.turnSeconds(5)) * time.Second} {
		if err != nil {
			break
		}
		var reading errgroup.Group
		reading.Go(func() (err error) {
			samples[0], err = readers.repeat(ctx, length, selectAccount)
			return err
		})
		samples[1], err = writers.repeat(ctx, length, updateAccount)
		err = errors.Join(err, reading.Wait())
	}
	return samples, err
}

func selectAccount(ctx context.Context, conn *pgx.Conn) error {
	return conn.QueryRow(ctx, "SELECT balance FROM accounts WHERE id = $1", 1+rand.IntN(accountRows)).Scan(new(int))
}
