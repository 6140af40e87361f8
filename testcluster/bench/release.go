package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// The commit of the newest release, and its name on the performance page.
const (
	newestRelease     = testcluster.Release050
	newestReleaseName = "release 0.5.0"
)

// besideEarlier measures two new clusters: one of this tree and, unless mtm is measured alone, one of -against or else of commit.
func (l *lab) besideEarlier(ctx context.Context, commit string, measure func([]*system) ([]goal, error)) (_ []goal, err error) {
	titles, daemons := []string{"mtm"}, []string{l.mtmd}
	if commit = cmp.Or(l.against, commit); !l.alone {
		l.progress("building " + commit)
		dir, err := testcluster.BuildRelease(ctx, commit)
		if err != nil {
			return nil, err
		}
		titles, daemons = append(titles, commit), append(daemons, filepath.Join(dir, "mtmd"))
	}
	var systems []*system
	defer func() {
		for _, s := range systems {
			err = errors.Join(err, s.stop(ctx))
		}
	}()
	for i, mtmd := range daemons {
		s, err := l.start(ctx, titles[i], devcluster.Options{Nodes: 3, NoProxy: true, Mtmd: mtmd})
		if err != nil {
			return nil, err
		}
		systems = append(systems, s)
	}
	return measure(systems)
}

// contest is one line of the subject release.
type contest struct {
	title string
	turn  func(*system) (sample, error)
}

// release compares small commits and CREATE TABLE with the same under an earlier mtmd.
func (l *lab) release(ctx context.Context) ([]goal, error) {
	contests := []contest{{"`CREATE TABLE`", func(s *system) (sample, error) { return createTables(ctx, s, s.urls[0]) }}}
	for _, clients := range l.clientCounts(1, 16) {
		for _, key := range []string{"uuid DEFAULT gen_random_uuid()", "bigserial"} {
			contests = append(contests, contest{
				fmt.Sprintf("insert, key `%s`, %s", key, clientsText(clients)),
				func(s *system) (sample, error) { return l.insertDefaults(ctx, s, key, clients) },
			})
		}
	}
	return l.besideEarlier(ctx, newestRelease, func(systems []*system) (goals []goal, _ error) {
		table := section("Beside an earlier release", fmt.Sprintf("Single statements on one node, in turns of %d tables or %d s. "+
			"Processor time is per commit, over all nodes.", tablesPerTurn, l.turnSeconds(2)), "statement | system | tps | "+cpuColumns, 2)
		for _, c := range contests {
			l.progress(c.title)
			turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) { return c.turn(systems[i]) })
			if err != nil {
				return nil, err
			}
			for i, s := range systems {
				table += fmt.Sprintf("| %s | %s | %s | %s |\n", c.title, s.title, seriesOf(turns[i], rateOf), cpuCells(turns[i]))
			}
			if !l.alone {
				goals = append(goals, ratioGoal(c.title, target{direction: atLeast, required: 1}, "tps", seriesOf(turns[0], rateOf), systems[1].title, seriesOf(turns[1], rateOf)))
			}
		}
		l.print(table)
		return goals, nil
	})
}

// insertDefaults is one turn, on a new table with such a key.
func (l *lab) insertDefaults(ctx context.Context, s *system, key string, clients int) (sample, error) {
	if err := execute(ctx, s.urls[0], "DROP TABLE IF EXISTS small", "CREATE TABLE small (id "+key+" PRIMARY KEY)"); err != nil {
		return sample{}, err
	}
	all, err := openSessions(ctx, s.urls[0], clients)
	if err != nil {
		return sample{}, err
	}
	defer all.close(ctx)
	insert := func(ctx context.Context, conn *pgx.Conn) error {
		return executeOn(ctx, conn, "INSERT INTO small DEFAULT VALUES")
	}
	if _, err := all.repeat(ctx, warmUp, insert); err != nil {
		return sample{}, err
	}
	return s.metered(func() (sample, error) { return all.repeat(ctx, time.Duration(l.turnSeconds(2))*time.Second, insert) })
}
