package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

var queueTarget = target{direction: atLeast, required: 0.7}

// jobsPerSecond is more than the workers take.
const jobsPerSecond = 5000

// queue measures what it costs a job queue on one node that its rows are held in the cluster.
func (l *lab) queue(ctx context.Context) (goals []goal, err error) {
	ours, err := l.mtm(ctx)
	if err != nil {
		return nil, err
	}
	app, err := ours.ordinaryRole(ctx)
	if err != nil {
		return nil, err
	}
	if err := execute(ctx, app, "CREATE TABLE jobs (id bigint PRIMARY KEY, body text)"); err != nil {
		return nil, err
	}
	counts := l.clientCounts(1, 8)
	workers, err := openSessions(ctx, app, slices.Max(counts))
	if err != nil {
		return nil, err
	}
	defer workers.close(ctx)
	seconds, settings := l.turnSeconds(2), []string{"on", "off"}
	table := section("A job queue", fmt.Sprintf("Workers of an ordinary role on one node each take a job with `FOR UPDATE SKIP LOCKED` and delete it, "+
		"in runs of %d s. Processor time is per job, over all nodes.", seconds), "workers | `cluster_locks` | jobs a second | "+cpuColumns, 2)
	for _, n := range counts {
		turns, err := alternate(l.rounds, len(settings), func(i, _ int) (sample, error) {
			s, err := ours.workQueue(ctx, workers[:n], settings[i] == "on", seconds)
			l.progress(fmt.Sprintf("queue with cluster_locks %s, %s: %.0f jobs/s", settings[i], clientsText(n), s.rate))
			return s, err
		})
		if err != nil {
			return nil, err
		}
		for i, setting := range settings {
			table += fmt.Sprintf("| %d | %s | %s | %s |\n", n, setting, seriesOf(turns[i], rateOf), cpuCells(turns[i]))
		}
		goals = append(goals, ratioGoal("a job queue on one node, "+clientsText(n), queueTarget,
			"tps", seriesOf(turns[0], rateOf), "with `cluster_locks` off", seriesOf(turns[1], rateOf)))
	}
	l.print(table)
	return goals, ours.setClusterLocks(ctx, true)
}

// workQueue is one turn.
func (s *system) workQueue(ctx context.Context, workers sessions, clusterLocks bool, seconds int) (sample, error) {
	if err := s.setClusterLocks(ctx, clusterLocks); err != nil {
		return sample{}, err
	}
	err := executeOn(ctx, workers[0], "TRUNCATE jobs", fmt.Sprintf("INSERT INTO jobs SELECT generate_series(1, %d), 'mail'", (seconds+1)*jobsPerSecond), "ANALYZE jobs")
	if err == nil {
		_, err = workers.repeat(ctx, warmUp, takeJob)
	}
	if err != nil {
		return sample{}, err
	}
	return s.metered(func() (sample, error) { return workers.repeat(ctx, time.Duration(seconds)*time.Second, takeJob) })
}

func takeJob(ctx context.Context, conn *pgx.Conn) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		var id int64
		if err := tx.QueryRow(ctx, "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED").Scan(&id); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "DELETE FROM jobs WHERE id = $1", id)
		return err
	})
}

func (s *system) setClusterLocks(ctx context.Context, on bool) error {
	nodes, done, err := s.cluster.AdminNodes()
	if err != nil {
		return err
	}
	defer done()
	return nodes[0].Admin.SetClusterLocks(ctx, on)
}
