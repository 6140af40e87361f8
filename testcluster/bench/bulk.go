package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// job is routine heavy work on the table big.
type job struct {
	name       string
	statements []string
	copied     []byte // not nil: the job is to COPY this into big
	empties    bool   // big is emptied before it
	beside     string // the table into which the small clients insert meanwhile
	target     target // for its time, as a multiple of one server's
}

const createBig = "CREATE TABLE big (id bigint PRIMARY KEY, v text, n int)"

func fillBig(rows int) string {
	return fmt.Sprintf("INSERT INTO big SELECT g, md5(g::text), 0 FROM generate_series(1, %d) g", rows)
}

// timedJobs is how many jobs run in every turn. The others, whose time has no target, run only in the last.
const timedJobs = 4

// jobsOf lists the jobs in their order: each finds the table as the one before left it.
func jobsOf(rows int) []job {
	var lines []byte
	for i := range rows {
		lines = fmt.Appendf(lines, "%d\t%032x\t0\n", i+1, rand.Uint64())
	}
	return []job{
		{name: "`COPY`", copied: lines, beside: "small"},
		{name: "rolled-back load", statements: []string{"BEGIN", fillBig(rows), "ROLLBACK"}, empties: true, beside: "small"},
		{name: "load", statements: []string{fillBig(rows)}, beside: "small", target: target{atMost, 3.5, 2}},
		{name: "update", statements: []string{"UPDATE big SET n = 1"}, beside: "small", target: target{atMost, 5, 2}},
		{name: "concurrent index", statements: []string{"CREATE INDEX CONCURRENTLY ON big (md5(md5(v)))"}, beside: "big"},
		{name: "new column", statements: []string{"ALTER TABLE big ADD at timestamptz DEFAULT now()"}, beside: "small"},
		{name: "delete of half", statements: []string{fmt.Sprintf("DELETE FROM big WHERE id > %d", rows/2)}, beside: "small"},
	}
}

// pauseTarget is for the longest pause beside a job, in seconds.
func pauseTarget(jobSeconds float64) target { return target{atMost, max(1, jobSeconds/5), 0.3} }

// jobRun is what one job gave in one turn.
type jobRun struct {
	took   time.Duration
	pauses []time.Duration // the longest, by node
	cpu    usage
}

func tookOf(r jobRun) float64  { return r.took.Seconds() }
func pauseOf(r jobRun) float64 { return slices.Max(r.pauses).Seconds() }

// bulk compares large transactions with those on one server, and watches small commits beside them.
func (l *lab) bulk(ctx context.Context) (goals []goal, err error) {
	systems, err := l.mtmAndSingle(ctx)
	if err != nil {
		return nil, err
	}
	rows := l.largeRows(1_000_000)
	jobs := jobsOf(rows)
	turns, err := alternate(l.rounds, len(systems), func(i, round int) ([]jobRun, error) {
		if round < l.rounds-1 {
			return l.bulkTurn(ctx, systems[i], jobs[:timedJobs])
		}
		return l.bulkTurn(ctx, systems[i], jobs)
	})
	if err != nil {
		return nil, err
	}
	table := section("Large transactions", fmt.Sprintf("Each job works on %d rows, on one node. Meanwhile one client on every node inserts a row every 20 ms; "+
		"a pause is the time between two of its commits. The last three jobs run once. Processor time is over all nodes.", rows),
		"job | system | time, s | longest pause, s | CPU of the servers, s | of mtmd, s", 2)
	var pauses []goal
	for j, job := range jobs {
		runs := make([][]jobRun, len(systems))
		for i, s := range systems {
			runs[i] = column(turns[i], j)
			table += fmt.Sprintf("| %s | %s | %s | %s | %.1f | %.1f |\n", job.name, s.title, seriesOf(runs[i], tookOf), seriesOf(runs[i], pauseOf),
				median(seriesOf(runs[i], func(r jobRun) float64 { return r.cpu.servers.Seconds() })),
				median(seriesOf(runs[i], func(r jobRun) float64 { return r.cpu.daemons.Seconds() })))
		}
		took, pause := seriesOf(runs[0], tookOf), median(seriesOf(runs[0], pauseOf))
		paused := goal{target: pauseTarget(median(took)), what: "longest pause beside the " + job.name + ", s", ours: number(pause) + " s", beside: "–", figure: pause}
		if job.copied != nil {
			paused.target = pauseTarget(0) // it can be paced
		}
		if !l.alone {
			paused.beside = systems[1].title + ": " + number(median(seriesOf(runs[1], pauseOf))) + " s"
			if job.target != (target{}) {
				goals = append(goals, ratioGoal(fmt.Sprintf("%s of %d rows", job.name, rows), job.target, "s", took, systems[1].title, seriesOf(runs[1], tookOf)))
			}
		}
		pauses = append(pauses, paused)
	}
	l.print(table)
	return append(goals, pauses...), nil
}

// bulkTurn runs jobs on new tables.
func (l *lab) bulkTurn(ctx context.Context, s *system, jobs []job) (runs []jobRun, err error) {
	worker, err := openSessions(ctx, s.urls[0], 1, createBig, "CREATE TABLE small (id bigint PRIMARY KEY)")
	if err != nil {
		return nil, err
	}
	defer worker.close(ctx)
	var small sessions
	defer func() { small.close(ctx) }()
	for _, url := range s.urls {
		one, err := openSessions(ctx, url, 1)
		if err != nil {
			return nil, err
		}
		small = append(small, one...)
	}
	for _, j := range jobs {
		if j.empties {
			if err := executeOn(ctx, worker[0], "TRUNCATE big"); err != nil {
				return nil, err
			}
		}
		m, err := s.startMeter()
		if err != nil {
			return nil, err
		}
		r, err := runJob(ctx, j, worker[0], small)
		if err != nil {
			return nil, fmt.Errorf("%s, %s: %w", s.title, j.name, err)
		}
		if r.cpu, err = m.read(); err != nil {
			return nil, err
		}
		l.progress(fmt.Sprintf("%s, %s: %.2f s, longest pause by node %v", j.name, s.title, tookOf(r), r.pauses))
		runs = append(runs, r)
	}
	return runs, executeOn(ctx, worker[0], "DROP TABLE big, small")
}

// The small clients begin before a job and go on after it, because a node may stall only when the job has ended.
const (
	beforeJob  = 500 * time.Millisecond
	afterJob   = time.Second
	smallPause = 20 * time.Millisecond
)

// runJob fails if the job or any small commit does.
func runJob(ctx context.Context, j job, worker *pgx.Conn, small sessions) (jobRun, error) {
	r := jobRun{pauses: make([]time.Duration, len(small))}
	stop := make(chan struct{})
	var g errgroup.Group
	for i, conn := range small {
		g.Go(func() (err error) {
			r.pauses[i], err = longestPause(stop, func() error {
				// Negative, so that no job touches the row; the last digits keep the nodes apart.
				return executeOn(ctx, conn, fmt.Sprintf("INSERT INTO %s (id) VALUES (%d)", j.beside, -(time.Now().UnixMicro()*100+int64(i))))
			})
			return err
		})
	}
	time.Sleep(beforeJob)
	start := time.Now()
	err := executeOn(ctx, worker, j.statements...)
	if j.copied != nil {
		_, err = worker.PgConn().CopyFrom(ctx, bytes.NewReader(j.copied), "COPY big FROM STDIN")
	}
	r.took = time.Since(start)
	time.Sleep(afterJob)
	close(stop)
	err = errors.Join(err, g.Wait())
	return r, err
}

// longestPause commits until stop is closed, and gives the longest time between the ends of two commits. One that is under way then counts.
func longestPause(stop <-chan struct{}, commit func() error) (longest time.Duration, err error) {
	for last := time.Now(); ; {
		if err := commit(); err != nil {
			return 0, fmt.Errorf("small client: %w", err)
		}
		now := time.Now()
		longest, last = max(longest, now.Sub(last)), now
		select {
		case <-stop:
			return longest.Round(time.Millisecond), nil
		case <-time.After(smallPause):
		}
	}
}
