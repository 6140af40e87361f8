package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/testcluster/devcluster"
)

// rotations are the numbers of databases that commit in turn, each with the most that a commit may take beside one in a single database.
var rotations = []struct {
	databases int
	most      float64
}{{1, 0}, {5, 1.5}, {16, 1.5}, {50, 4}}

// rotor is a cluster with one session in each of its databases.
type rotor struct {
	*system
	visitors sessions
	next     int
}

// rotation has one client commit in one database after the other. Each number of databases has a cluster of its own, because those of an earlier
// turn would still be decoded in the next.
func (l *lab) rotation(ctx context.Context) (goals []goal, err error) {
	rotors := make([]*rotor, len(rotations))
	for i, r := range rotations {
		if l.quick || l.seconds > 0 { // to create the databases takes minutes
			r.databases = i + 1
		}
		s, failure := l.start(ctx, fmt.Sprintf("%d databases", r.databases), devcluster.Options{Nodes: 3, NoProxy: true, AllDatabases: true})
		if failure != nil {
			return nil, failure
		}
		rotors[i] = &rotor{system: s}
		defer func() { rotors[i].visitors.close(ctx); err = errors.Join(err, s.stop(ctx)) }()
		if err := rotors[i].fill(ctx, r.databases); err != nil {
			return nil, err
		}
	}
	seconds := l.turnSeconds(5)
	turns, err := alternate(l.rounds, len(rotors), func(i, _ int) (sample, error) {
		one, err := rotors[i].turn(ctx, time.Duration(seconds)*time.Second)
		l.progress(fmt.Sprintf("%s: %.0f tps", rotors[i].title, one.rate))
		return one, err
	})
	if err != nil {
		return nil, err
	}
	text := section("Databases in turn", fmt.Sprintf("One client inserts a row into one database after the other, in runs of %d s. "+
		"Processor time is per commit, over all nodes.", seconds), "databases | mean time, ms | "+cpuColumns, 1)
	mean := func(s sample) float64 { return 1000 / s.rate }
	for i, r := range rotations {
		text += fmt.Sprintf("| %d | %s | %s |\n", len(rotors[i].visitors), seriesOf(turns[i], mean), cpuCells(turns[i]))
		if i > 0 {
			goals = append(goals, ratioGoal(fmt.Sprintf("a commit in one of %d databases", len(rotors[i].visitors)), target{direction: atMost, required: r.most},
				"ms", seriesOf(turns[i], mean), "in one", seriesOf(turns[0], mean)))
		}
	}
	l.print(text)
	return goals, nil
}

// fill creates the databases, and connects to each.
func (r *rotor) fill(ctx context.Context, databases int) error {
	url := func(i int) string {
		gateway, _ := r.cluster.In(fmt.Sprint("db", i)).URLs(1)
		return gateway
	}
	err := execute(ctx, r.urls[0], "CREATE DATABASE db0")
	if err == nil {
		err = execute(ctx, url(0), "CREATE TABLE beats (id bigint)", "GRANT INSERT ON beats TO PUBLIC", "CREATE ROLE visitor")
	}
	for i := 1; i < databases && err == nil; i++ {
		err = execute(ctx, r.urls[0], fmt.Sprintf("CREATE DATABASE db%d TEMPLATE db0", i))
	}
	for i := 0; i < databases && err == nil; i++ {
		var one sessions
		one, err = openSessions(ctx, url(i), 1, "SET ROLE visitor")
		r.visitors = append(r.visitors, one...)
	}
	return err
}

// turn first goes round twice without counting.
func (r *rotor) turn(ctx context.Context, length time.Duration) (sample, error) {
	commit := func(ctx context.Context, _ *pgx.Conn) error {
		r.next++
		return executeOn(ctx, r.visitors[r.next%len(r.visitors)], "INSERT INTO beats VALUES (1)")
	}
	for range 2 * len(r.visitors) {
		if err := commit(ctx, nil); err != nil {
			return sample{}, err
		}
	}
	return r.metered(func() (sample, error) { return r.visitors[:1].repeat(ctx, length, commit) })
}
