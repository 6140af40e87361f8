package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/testcluster/devcluster"
)

const (
	applicationTableSQL = `CREATE TABLE t%[1]d (id bigserial PRIMARY KEY, parent bigint REFERENCES t%[2]d, amount int NOT NULL DEFAULT 0, made timestamptz DEFAULT now());
		CREATE INDEX ON t%[1]d (parent); INSERT INTO t%[1]d (id) SELECT generate_series(-%[3]d, -1);`
	eventsSQL    = "CREATE TABLE events (id bigserial, tenant int, about bigint, PRIMARY KEY (tenant, id)) PARTITION BY LIST (tenant);"
	partitionSQL = "CREATE TABLE events%[1]d PARTITION OF events FOR VALUES IN (%[1]d);"

	parentRows   = 100 // in each table, with negative keys
	tablesRead   = 30  // by each session that does not write
	ddlPerTxn    = 50
	warmPerTable = 12 // transactions: PostgreSQL plans a prepared statement six times before it keeps a plan

	daemonMiB = 200
)

// applicationSize is that of an application's schema, and of its pool of connections.
type applicationSize struct {
	title                       string
	tables, partitions, waiting int
}

// application is one system with a schema and its clients.
type application struct {
	*system
	size             applicationSize
	writers, waiting sessions
	number           map[*pgx.Conn]int // of each writer
}

// application compares how much of its rate each system keeps when the same transactions run in a large application.
func (l *lab) application(ctx context.Context) (_ []goal, err error) {
	writers, tables := l.clientCounts(32)[0], max(2, l.largeRows(1_000_000)/1000)
	large := applicationSize{"large", tables, tables / 2, max(1, tables/2-writers)}
	titles := []string{"mtm", "one server", "two standbys, `remote_apply`"}
	if l.alone {
		titles = titles[:1]
	}
	var all []*application // the small and the large one of each system
	defer func() {
		for _, a := range all {
			err = errors.Join(err, a.stop(ctx))
			slices.Concat(a.writers, a.waiting).close(ctx)
		}
	}()
	for i, title := range titles {
		for _, size := range []applicationSize{{"small", 1, 1, 0}, large} {
			o := devcluster.Options{Nodes: 3, NoProxy: true, Settings: []string{"max_connections=600", "max_prepared_transactions=600", "max_locks_per_transaction=128"}}
			if i > 0 {
				o.Nodes, o.PostgresOnly, o.Settings = 1, true, append(o.Settings, "wal_level=replica")
			}
			s, err := l.start(ctx, title, o)
			if err != nil {
				return nil, err
			}
			a := &application{system: s, size: size}
			if all = append(all, a); i == 2 {
				err = addStandbys(ctx, s.cluster, s.urls[0])
			}
			if err := errors.Join(err, a.create(ctx), a.connect(ctx, writers)); err != nil {
				return nil, err
			}
		}
	}
	for _, a := range all {
		if err := a.warm(ctx); err != nil {
			return nil, err
		}
	}
	length := time.Duration(l.turnSeconds(10)) * time.Second
	turns, err := alternate(l.rounds, len(all), func(i, _ int) (sample, error) {
		one, err := all[i].metered(func() (sample, error) { return all[i].writers.repeat(ctx, length, all[i].order) })
		l.progress(fmt.Sprintf("%s, %s: %.0f tps", all[i].title, all[i].size.title, one.rate))
		return one, err
	})
	if err != nil {
		return nil, err
	}
	return l.reportApplication(all, turns)
}

func (l *lab) reportApplication(all []*application, turns [][]sample) ([]goal, error) {
	large := all[1]
	table := section("A large application", fmt.Sprintf("On one node, %d clients each insert a row with a foreign key, update it, and insert an event into a partitioned table, "+
		"in runs of %d s. The small application has one table and one partition. The large one has %d tables and %d partitions, and %d more sessions "+
		"whose open transactions have read %d tables each. Before its first run, each has run %d transactions per table. The share is the large application's rate divided by the small one's.",
		len(large.writers), l.turnSeconds(10), large.size.tables, large.size.partitions, large.size.waiting, tablesRead, warmPerTable), "system | small, tps | large, tps | share", 1)
	var shares []series
	for i := 0; i < len(all); i += 2 {
		small, big := seriesOf(turns[i], rateOf), seriesOf(turns[i+1], rateOf)
		share := make(series, len(small))
		for round := range share {
			share[round] = big[round] / small[round]
		}
		shares, table = append(shares, share), table+fmt.Sprintf("| %s | %s | %s | %s |\n", all[i].title, small, big, share)
	}
	l.print(table)
	mib, err := peakMemory(large.daemons)
	goals := []goal{{what: "memory of `mtmd` in a large application, MiB", target: target{direction: atMost, required: daemonMiB}, ours: number(mib) + " MiB", beside: "–", figure: mib}}
	if !l.alone {
		goals = append(goals, ratioGoal("share of the small rate in a large application", target{direction: atLeast, required: 0.85}, "of it", shares[0], all[2].title, shares[1]))
	}
	return goals, err
}

func (a *application) create(ctx context.Context) error {
	statements := []string{eventsSQL}
	for i := range a.size.partitions {
		statements = append(statements, fmt.Sprintf(partitionSQL, i))
	}
	for i := range a.size.tables {
		statements = append(statements, fmt.Sprintf(applicationTableSQL, i, i/2, parentRows))
	}
	for some := range slices.Chunk(statements, ddlPerTxn) {
		if err := execute(ctx, a.urls[0], strings.Join(some, "")); err != nil {
			return err
		}
	}
	return a.settle(ctx)
}

func (a *application) connect(ctx context.Context, writers int) (err error) {
	if a.writers, err = openSessions(ctx, a.urls[0], writers); err != nil {
		return err
	}
	a.number = map[*pgx.Conn]int{}
	for i, conn := range a.writers {
		a.number[conn] = i
	}
	for range a.size.waiting {
		reads := []string{"BEGIN"}
		for range tablesRead {
			reads = append(reads, fmt.Sprintf("SELECT amount FROM t%d WHERE id = -1", rand.IntN(a.size.tables)))
		}
		one, err := openSessions(ctx, a.urls[0], 1, reads...)
		if a.waiting = append(a.waiting, one...); err != nil {
			return err
		}
	}
	return nil
}

// warm fills the caches of all sessions. Each system gets as many transactions for that, however fast it is.
func (a *application) warm(ctx context.Context) error {
	for done := 0; done < warmPerTable*a.size.tables; {
		one, err := a.writers.repeat(ctx, time.Second, a.order)
		if done += one.count; err != nil {
			return err
		}
	}
	return nil
}

// order is a writer's transaction. The writers share out the tables and partitions, so that each session soon knows its own.
func (a *application) order(ctx context.Context, conn *pgx.Conn) error {
	own := func(n int) int {
		return (a.number[conn] + len(a.writers)*rand.IntN((n+len(a.writers)-1)/len(a.writers))) % n
	}
	table := fmt.Sprintf("t%d", own(a.size.tables))
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		var id int64
		if err := tx.QueryRow(ctx, "INSERT INTO "+table+" (parent) VALUES ($1) RETURNING id", -1-rand.IntN(parentRows)).Scan(&id); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, "UPDATE "+table+" SET amount = amount + 1 WHERE id = $1", id); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "INSERT INTO events (tenant, about) VALUES ($1, $2)", own(a.size.partitions), id)
		return err
	})
}
