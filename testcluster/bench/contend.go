package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

var contendTarget = target{direction: below, required: 0.5}

const (
	sessionsPerNode = 3
	blockAccounts   = 20_000
	hotRows         = 4
	keyLifetime     = 50 * time.Millisecond  // of the key that all sessions insert
	blockPause      = 2 * time.Millisecond   // the application's own work between two statements
	lightThinking   = 200 * time.Millisecond // the mean time between a session's transactions at a light load
)

// block is a short transaction block of a program that never retries. It updates one account, pauses, and runs a second statement.
// On one server none fails.
type block struct {
	title    string
	second   func(account int) string // the first statement has the lower account, so no two blocks deadlock
	expected string                   // an SQLSTATE that one server gives too, and that is no failure
}

var (
	apartBlock       = block{title: "rows apart", second: updateOf}
	contendingBlocks = []block{
		{title: "a hot row", second: func(int) string {
			return fmt.Sprintf("UPDATE totals SET n = n + 1 WHERE id = %d", 1+rand.IntN(hotRows))
		}},
		{title: "an upsert of one key", second: func(int) string {
			return insertTag("upsert") + " ON CONFLICT (name) DO UPDATE SET n = tags.n + 1"
		}},
		{title: "a duplicate key", second: func(int) string { return insertTag("duplicate") }, expected: "23505"},
	}
)

func updateOf(account int) string {
	return fmt.Sprintf("UPDATE accounts SET n = n + 1 WHERE id = %d", account)
}

func insertTag(kind string) string {
	return fmt.Sprintf("INSERT INTO tags (name) VALUES ('%s %d')", kind, time.Now().UnixNano()/int64(keyLifetime))
}

// contend counts the failures of blocks that meet on one row or key.
func (l *lab) contend(ctx context.Context) ([]goal, error) {
	busy, light := l.turnSeconds(4), l.turnSeconds(8) // a light load needs longer for a share of 0.5 % to be several failures
	var contests []contest
	for _, b := range contendingBlocks {
		contests = append(contests,
			contest{title: b.title + ", busy", failed: contendTarget, turn: func(s *system) (sample, error) { return b.turn(ctx, s, busy, 0) }},
			contest{title: b.title + ", light", failed: contendTarget, turn: func(s *system) (sample, error) { return b.turn(ctx, s, light, lightThinking) }})
	}
	method := fmt.Sprintf("%d sessions on each node run blocks of two statements, as an ordinary role, and never retry. A busy run takes %d s. "+
		"A light one takes %d s, and a session waits a mean of %d ms after each success.", sessionsPerNode, busy, light, lightThinking.Milliseconds())
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) ([]goal, error) {
		for _, s := range systems {
			if err := s.fillForBlocks(ctx); err != nil {
				return nil, err
			}
		}
		return l.runContests("Writers that meet", method, systems, contests)
	})
}

// fillForBlocks has an ordinary role make the tables of all blocks.
func (s *system) fillForBlocks(ctx context.Context) error {
	app, err := s.ordinaryRole(ctx)
	if err != nil {
		return err
	}
	err = execute(ctx, app,
		"CREATE TABLE accounts (id int PRIMARY KEY, n int DEFAULT 0)", fmt.Sprintf("INSERT INTO accounts SELECT generate_series(1, %d)", blockAccounts),
		"CREATE TABLE totals (id int PRIMARY KEY, n int DEFAULT 0)", fmt.Sprintf("INSERT INTO totals SELECT generate_series(1, %d)", hotRows),
		"CREATE TABLE tags (id bigserial PRIMARY KEY, name text UNIQUE, n int DEFAULT 1)")
	if err != nil {
		return err
	}
	return s.awaitCommits(ctx)
}

// turn has no warm-up, which would hide the failures with which a load begins.
func (b block) turn(ctx context.Context, s *system, seconds int, thinking time.Duration) (sample, error) {
	var all sessions
	defer func() { all.close(ctx) }()
	for node := range s.urls {
		app, err := s.ordinaryURL(node)
		if err != nil {
			return sample{}, err
		}
		some, err := openSessions(ctx, app, sessionsPerNode)
		if err != nil {
			return sample{}, err
		}
		all = append(all, some...)
	}
	return s.metered(func() (sample, error) {
		return all.attempt(ctx, time.Duration(seconds)*time.Second, thinking, b.run)
	})
}

func (b block) run(ctx context.Context, conn *pgx.Conn) error {
	one, other := 1+rand.IntN(blockAccounts), 1+rand.IntN(blockAccounts)
	err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, updateOf(min(one, other))); err != nil {
			return err
		}
		time.Sleep(blockPause)
		_, err := tx.Exec(ctx, b.second(max(one, other)))
		return err
	})
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == b.expected {
		return nil
	}
	return err
}

var errAllFailed = errors.New("all transactions failed")

// attempt is repeat for clients that count an error from the server, and go on with a new transaction. After a success a client waits for
// a random time whose mean is thinking.
func (all sessions) attempt(ctx context.Context, length, thinking time.Duration, do transaction) (sample, error) {
	var failures atomic.Int64
	end := time.Now().Add(length)
	attempts, err := all.repeat(ctx, length, func(ctx context.Context, conn *pgx.Conn) error {
		err := do(ctx, conn)
		if _, refused := errors.AsType[*pgconn.PgError](err); refused {
			failures.Add(1)
			return nil
		}
		time.Sleep(min(time.Duration(rand.ExpFloat64()*float64(thinking)), time.Until(end)))
		return err
	})
	if err != nil {
		return sample{}, err
	}
	failed := int(failures.Load())
	count := attempts.count - failed
	if count == 0 {
		return sample{failed: failed}, fmt.Errorf("%w: %d", errAllFailed, failed)
	}
	return sample{count: count, failed: failed, rate: attempts.rate * float64(count) / float64(attempts.count)}, nil
}
