package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/testcluster/devcluster"
)

//go:embed features.sql
var featuresSQL string

var featureTarget = target{direction: atMost, required: 1.5}

// A turn of a feature has at least fewestUses that count. PostgreSQL keeps a statement's plan after warmUses.
const (
	warmUses    = 6
	fewestUses  = 5
	featureTurn = 100 * time.Millisecond
)

// manner is a way to use a feature.
type manner struct {
	title    string
	extended bool // the protocol
	size     int
}

// featureClient uses features on one system, as an ordinary role.
type featureClient struct {
	url  string
	conn *pgx.Conn
	next int // the first number that no use has got
}

// features compares what each everyday feature costs with a fair price. The large manner has a size that nobody can have tuned to, and runs in a
// database with as many further tables and roles.
func (l *lab) features(ctx context.Context) (goals []goal, err error) {
	size := l.largeRows(10_000)/20 + 2
	size += rand.IntN(size)
	ours, err := l.start(ctx, "mtm", devcluster.Options{Nodes: 3, NoProxy: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, ours.stop(ctx)) }()
	single, err := l.start(ctx, "one server", devcluster.Options{Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica", "max_prepared_transactions=1"}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, single.stop(ctx)) }()
	systems, clients := []*system{ours, single}, make([]featureClient, 2)
	for i, s := range systems {
		if clients[i].url, err = s.ordinaryRole(ctx); err != nil {
			return nil, err
		}
		if err := execute(ctx, clients[i].url, strings.ReplaceAll(featuresSQL, ":n", strconv.Itoa(size))); err != nil {
			return nil, err
		}
	}
	manners := []manner{{"simple protocol", false, 1}, {"extended protocol", true, 1}, {"large input", true, size}}
	header, rows := "feature", make([]string, len(features))
	var commands [][]series
	for _, m := range manners {
		for _, s := range systems {
			if err := s.crowd(ctx, m.size-1); err != nil {
				return nil, err
			}
		}
		header += " | " + m.title
		worst := goal{target: featureTarget}
		for i, f := range features {
			g, err := l.price(ctx, clients, f, m)
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", f.name, m.title, err)
			}
			if rows[i] += fmt.Sprintf(" | %.1f (%s)", g.figure, g.ours); g.figure > worst.figure {
				worst = g
			}
		}
		goals = append(goals, worst)
		if m.extended {
			times, err := l.timeCommands(ctx, ours)
			if commands = append(commands, times); err != nil {
				return nil, err
			}
		}
	}
	table := section("Features", fmt.Sprintf("One client uses each feature as an ordinary role. A figure is mtm's time divided by a fair price: three times one "+
		"server's time, plus a plain replicated commit for each commit. A large input has %d rows, in a database with as many further tables and roles.", size), header, 1)
	for i, f := range features {
		table += "| " + f.name + rows[i] + " |\n"
	}
	l.print(table + commandTable(commands[0], commands[1]))
	return goals, nil
}

// crowd adds n tables and n roles.
func (s *system) crowd(ctx context.Context, n int) error {
	var statements []string
	for i := range n {
		statements = append(statements, fmt.Sprintf("CREATE ROLE crowd%d; CREATE TABLE crowd%[1]d %s;", i, tableColumns))
	}
	for some := range slices.Chunk(statements, ddlPerTxn) {
		if err := execute(ctx, s.urls[0], strings.Join(some, "")); err != nil {
			return err
		}
	}
	return nil
}

// price compares a feature's time through mtm, the first client, with the fair one.
func (l *lab) price(ctx context.Context, clients []featureClient, f feature, m manner) (goal, error) {
	turns, err := alternate(l.rounds, len(clients)+1, func(i, _ int) (sample, error) {
		if i == len(clients) {
			return clients[0].turn(ctx, plainCommit, manner{extended: m.extended, size: 1})
		}
		return clients[i].turn(ctx, f, m)
	})
	if err != nil {
		return goal{}, err
	}
	ours := seriesOf(turns[0], latencyOf)
	g := ratioGoal("the dearest feature, "+m.title+": "+f.name, featureTarget, "ms", ours, "a fair price", fairPrices(f, turns[1], turns[2]))
	l.progress(fmt.Sprintf("%s, %s: %s, %.1f times the fair price", f.name, m.title, g.ours, g.figure))
	return g, nil
}

// fairPrices has the fair price of f in each round, given one server's time for it and mtm's for a plain commit.
func fairPrices(f feature, single, commit []sample) (prices series) {
	for round := range single {
		prices = append(prices, 3*latencyOf(single[round])+f.commits*latencyOf(commit[round]))
	}
	return prices
}

// turn repeats a feature in a new session.
func (c *featureClient) turn(ctx context.Context, f feature, m manner) (_ sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementWait)
	defer cancel()
	if c.conn, err = pgx.Connect(ctx, c.url); err != nil {
		return sample{}, err
	}
	defer func() { sessions{c.conn}.close(ctx) }()
	var latencies []time.Duration
	start := time.Now()
	for len(latencies) < warmUses+fewestUses || time.Since(start) < featureTurn {
		numbers := strings.NewReplacer(":i", strconv.Itoa(c.next), ":n", strconv.Itoa(m.size))
		c.next += m.size
		began := time.Now()
		for _, sql := range f.statements {
			if err := c.run(ctx, numbers.Replace(sql), m); err != nil {
				return sample{}, fmt.Errorf("%.80s: %w", sql, err)
			}
		}
		latencies = append(latencies, time.Since(began))
	}
	return sampleOf(latencies[warmUses:], time.Since(start)), nil
}

func (c *featureClient) run(ctx context.Context, sql string, m manner) error {
	switch conn := c.conn.PgConn(); {
	case sql == loginStep:
		fresh, err := pgx.Connect(ctx, c.url)
		if err != nil {
			return err
		}
		c.conn = fresh
		return conn.Close(ctx)
	case sql == copyStep:
		_, err := conn.CopyFrom(ctx, strings.NewReader(strings.Repeat("1\n", m.size)), sql)
		return err
	case m.extended:
		_, err := conn.ExecParams(ctx, sql, nil, nil, nil, nil).Close()
		return err
	default:
		return conn.Exec(ctx, sql).Close()
	}
}
