package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// statementWait bounds every statement and helper program, the large ones too.
const statementWait = 15 * time.Minute

// sessions stay open from turn to turn, so that no turn pays for new server processes.
type sessions []*pgx.Conn

// openSessions connects n clients, each of which first runs the statements of setup.
func openSessions(ctx context.Context, url string, n int, setup ...string) (all sessions, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementWait)
	defer cancel()
	for range n {
		conn, err := pgx.Connect(ctx, url)
		if err == nil {
			all = append(all, conn)
			err = executeOn(ctx, conn, setup...)
		}
		if err != nil {
			all.close(ctx)
			return nil, err
		}
	}
	return all, nil
}

func (all sessions) close(ctx context.Context) {
	for _, conn := range all {
		_ = conn.Close(ctx) // nothing is left to commit
	}
}

// execute runs statements one by one in a new session.
func execute(ctx context.Context, url string, statements ...string) error {
	one, err := openSessions(ctx, url, 1, statements...)
	one.close(ctx)
	return err
}

func executeOn(ctx context.Context, conn *pgx.Conn, statements ...string) error {
	ctx, cancel := context.WithTimeout(ctx, statementWait)
	defer cancel()
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%.80s: %w", sql, err)
		}
	}
	return nil
}

// transaction is what a client repeats.
type transaction func(context.Context, *pgx.Conn) error

// repeat lets all clients repeat a transaction for a time, and at least once. Any error ends the turn.
func (all sessions) repeat(ctx context.Context, length time.Duration, do transaction) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, length+statementWait)
	defer cancel()
	latencies := make([][]time.Duration, len(all))
	g, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for i, conn := range all {
		g.Go(func() error {
			for len(latencies[i]) == 0 || time.Since(start) < length {
				began := time.Now()
				if err := do(ctx, conn); err != nil {
					return err
				}
				latencies[i] = append(latencies[i], time.Since(began))
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return sample{}, err
	}
	return sampleOf(slices.Concat(latencies...), time.Since(start)), nil
}

// sampleOf sums up a turn of at least one transaction.
func sampleOf(latencies []time.Duration, took time.Duration) sample {
	slices.Sort(latencies)
	return sample{count: len(latencies), rate: float64(len(latencies)) / took.Seconds(), latency: latencies[len(latencies)/2]}
}

// warmUp is the length of a turn that does not count, in which statements are prepared and workers start.
const warmUp = 500 * time.Millisecond

const accountRows = 100_000

// fillAccounts makes the table of updateAccount, which is as wide as pgbench's.
func (s *system) fillAccounts(ctx context.Context) error {
	err := execute(ctx, s.urls[0], "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, filler char(84))",
		fmt.Sprintf("INSERT INTO accounts SELECT g, 0, '' FROM generate_series(1, %d) g", accountRows), "VACUUM ANALYZE accounts")
	if err != nil {
		return err
	}
	return s.settle(ctx)
}

// updateAccount commits a change of one random row.
func updateAccount(ctx context.Context, conn *pgx.Conn) error {
	tag, err := conn.Exec(ctx, "UPDATE accounts SET balance = balance + 1 WHERE id = $1", 1+rand.IntN(accountRows))
	if err == nil && tag.RowsAffected() != 1 {
		return fmt.Errorf("an update changed %d rows, not one", tag.RowsAffected())
	}
	return err
}
