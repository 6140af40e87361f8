package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// bystanderTarget is by how many milliseconds long transactions may slow down the writers of other rows.
var bystanderTarget = target{direction: atMost, required: 60}

const (
	contendedRows    = 8
	minOpen, maxOpen = 300 * time.Millisecond, 2500 * time.Millisecond
	longThinking     = 100 * time.Millisecond // the mean time between a session's transactions
)

// longRun is one run of the subject long.
type longRun struct {
	contended     sample
	alone, beside time.Duration // the bystanders' mean
}

// long runs transactions that pause beside short ones on the same rows, and bystanders on other rows of that table.
func (l *lab) long(ctx context.Context) ([]goal, error) {
	length := time.Duration(l.turnSeconds(20)) * time.Second
	method := fmt.Sprintf("On each node, one session updates one of %d rows and pauses for %v to %v before it commits. A second updates those rows without "+
		"a pause. A third, the bystander, updates other rows of the table. None retries. A run takes %v, after the bystanders have run alone for a quarter of that.",
		contendedRows, minOpen, maxOpen, length)
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) ([]goal, error) {
		for _, s := range systems {
			if err := s.fillForBlocks(ctx); err != nil {
				return nil, err
			}
		}
		runs, err := alternate(l.rounds, len(systems), func(i, _ int) (longRun, error) { return systems[i].runLong(ctx, length) })
		if err != nil {
			return nil, err
		}
		return l.reportLong(method, systems, runs), nil
	})
}

func (l *lab) reportLong(method string, systems []*system, runs [][]longRun) []goal {
	const title = "Long transactions"
	table := section(title, method, "system | failed, % | bystanders alone, ms | bystanders beside them, ms", 1)
	contended, rise := make([][]sample, len(systems)), goal{target: bystanderTarget, what: title + ": the rise of the bystanders' mean, ms", beside: "–"}
	for i, s := range systems {
		var alone, beside, more series
		for _, r := range runs[i] {
			contended[i] = append(contended[i], r.contended)
			alone, beside, more = append(alone, milliseconds(r.alone)), append(beside, milliseconds(r.beside)), append(more, milliseconds(r.beside-r.alone))
		}
		table += fmt.Sprintf("| %s | %s | %s | %s |\n", s.title, number(failedPercent(contended[i]...)), number(median(alone)), number(median(beside)))
		if i == 0 {
			rise.figure, rise.ours = median(more), number(median(more))+" ms"
		}
	}
	l.print(table)
	return append(contest{failed: contendTarget}.goals(title, systems, contended), rise)
}

// runLong counts the failures of bystanders among those of the contended transactions.
func (s *system) runLong(ctx context.Context, length time.Duration) (r longRun, err error) {
	var kinds [3]sessions
	for node := range s.urls {
		app, err := s.ordinaryURL(node)
		if err != nil {
			return r, err
		}
		some, err := openSessions(ctx, app, len(kinds))
		if err != nil {
			return r, err
		}
		defer some.close(ctx)
		for kind, conn := range some {
			kinds[kind] = append(kinds[kind], conn)
		}
	}
	if _, r.alone, err = kinds[0].standBy(ctx, length/4); err != nil {
		return r, err
	}
	var samples [len(kinds)]sample
	var all errgroup.Group
	all.Go(func() (err error) {
		samples[0], r.beside, err = kinds[0].standBy(ctx, length)
		samples[0].count = 0
		return err
	})
	for kind, pauses := range map[int]bool{1: false, 2: true} {
		all.Go(func() (err error) {
			if samples[kind], err = kinds[kind].attempt(ctx, length, longThinking, contend(pauses)); errors.Is(err, errAllFailed) {
				return nil
			}
			return err
		})
	}
	err = all.Wait()
	r.contended = together(samples[:])
	return r, err
}

func contend(pauses bool) transaction {
	return func(ctx context.Context, conn *pgx.Conn) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, updateOf(1+rand.IntN(contendedRows)))
			if err == nil && pauses {
				time.Sleep(minOpen + rand.N(maxOpen-minOpen))
			}
			return err
		})
	}
}

// standBy runs the bystanders, and returns the mean time of their transactions.
func (all sessions) standBy(ctx context.Context, length time.Duration) (sample, time.Duration, error) {
	var total atomic.Int64
	one, err := all.attempt(ctx, length, longThinking, func(ctx context.Context, conn *pgx.Conn) error {
		defer func(began time.Time) { total.Add(int64(time.Since(began))) }(time.Now())
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "DELETE FROM accounts WHERE id = -1")
			if err == nil {
				_, err = tx.Exec(ctx, updateOf(1+contendedRows+rand.IntN(blockAccounts-contendedRows)))
			}
			return err
		})
	})
	if err != nil {
		return one, 0, err
	}
	return one, time.Duration(total.Load()) / time.Duration(one.count+one.failed), nil
}
