package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

var (
	growthNodes      = []int{3, 5}
	growthRoundTrips = []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond}
)

// growthFactor is how much larger the large transaction is, and so the most by which its time and memory may grow.
const growthFactor = 10

// growth measures how rate, latency and memory change with nodes, distance, clients and the size of a transaction.
func (l *lab) growth(ctx context.Context) (goals []goal, err error) {
	counts, seconds, large := l.clientCounts(1, 16, 64), l.turnSeconds(2), l.largeRows(500_000)
	var echoes, columns []string
	for _, roundTrip := range growthRoundTrips {
		echo, err := echoTime(ctx, roundTrip)
		if err != nil {
			return nil, err
		}
		echoes = append(echoes, number(milliseconds(echo)))
	}
	for _, clients := range counts {
		columns = append(columns, clientsText(clients))
	}
	small := section("Growth", fmt.Sprintf("Clients on one node update single rows of 100,000, in runs of %d s. All links pass through a proxy, in which an echo takes %s ms. "+
		"Each cell has commits a second, the median latency, and the processor time per commit of PostgreSQL and mtmd on all nodes.", seconds, strings.Join(echoes, ", ")),
		"nodes | round trip, ms | "+strings.Join(columns, " | "), 2)
	sizes := section("A transaction ten times as large", "One `INSERT`, without delay. Memory is the largest resident size of any mtmd; "+
		"for the smaller transaction it is that of the first run, because a process keeps memory for a while.", "nodes | rows | time, s | memory, MiB", 2)
	defer func() { l.print(small + sizes) }() // what was measured, also after a failure
	for _, nodes := range growthNodes {
		s, err := l.startLinked(ctx, nodes)
		if err != nil {
			return goals, err
		}
		sizeRows, reached, err := l.growSize(ctx, s, large)
		var smallRows string
		if err == nil {
			smallRows, err = l.growClients(ctx, s, counts, seconds)
		}
		small, sizes, goals = small+smallRows, sizes+sizeRows, append(goals, reached...)
		if err := errors.Join(err, s.stop(ctx)); err != nil {
			return goals, fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return goals, nil
}

// growClients gives one row of the table for each distance.
func (l *lab) growClients(ctx context.Context, s *system, counts []int, seconds int) (rows string, err error) {
	all, err := openSessions(ctx, s.urls[0], slices.Max(counts))
	if err != nil {
		return "", err
	}
	defer all.close(ctx)
	if _, err := all.repeat(ctx, warmUp, updateAccount); err != nil {
		return "", err
	}
	cells, err := alternate(l.rounds, len(growthRoundTrips)*len(counts), func(i, _ int) (sample, error) {
		roundTrip, clients := growthRoundTrips[i/len(counts)], counts[i%len(counts)]
		one, err := s.delayedTurn(ctx, all[:clients], roundTrip, seconds)
		l.progress(fmt.Sprintf("%d nodes, round trip %v, %s: %.0f tps", len(s.urls), roundTrip, clientsText(clients), one.rate))
		return one, err
	})
	if err != nil {
		return "", err
	}
	for r, roundTrip := range growthRoundTrips {
		rows += fmt.Sprintf("| %d | %d |", len(s.urls), roundTrip.Milliseconds())
		for _, turns := range cells[r*len(counts):][:len(counts)] {
			cpu := seriesOf(turns, func(s sample) float64 { return milliseconds(s.cpu.servers+s.cpu.daemons) / float64(s.count) })
			rows += fmt.Sprintf(" **%s**, %s ms, %s ms |", number(median(seriesOf(turns, rateOf))), number(median(seriesOf(turns, latencyOf))), number(median(cpu)))
		}
		rows += "\n"
	}
	return rows, nil
}

// load is what one large transaction took.
type load struct {
	seconds, mib float64
}

// growSize gives the rows of the table of sizes, and their goals.
func (l *lab) growSize(ctx context.Context, s *system, large int) (rows string, goals []goal, err error) {
	sizes := []int{large / growthFactor, large}
	turns, err := alternate(l.rounds, len(sizes), func(i, _ int) (load, error) {
		one, err := s.loadRows(ctx, sizes[i])
		l.progress(fmt.Sprintf("%d nodes, %d rows: %.2f s, %.0f MiB", len(s.urls), sizes[i], one.seconds, one.mib))
		return one, err
	})
	if err != nil {
		return "", nil, err
	}
	secondsOf, mibOf := func(one load) float64 { return one.seconds }, func(one load) float64 { return one.mib }
	times := []series{seriesOf(turns[0], secondsOf), seriesOf(turns[1], secondsOf)}
	memory := []series{seriesOf(turns[0][:1], mibOf), seriesOf(turns[1], mibOf)}
	for i, size := range sizes {
		rows += fmt.Sprintf("| %d | %d | %s | %s |\n", len(s.urls), size, times[i], memory[i])
	}
	what, other := fmt.Sprintf(" of %d rows on %d nodes", large, len(s.urls)), fmt.Sprintf("%d rows", sizes[0])
	linear := target{direction: atMost, required: growthFactor}
	return rows, []goal{ratioGoal("time"+what, linear, "s", times[1], other, times[0]), ratioGoal("memory"+what, linear, "MiB", memory[1], other, memory[0])}, nil
}

// loadRows fills a new table in one transaction.
func (s *system) loadRows(ctx context.Context, rows int) (result load, err error) {
	one, err := openSessions(ctx, s.urls[0], 1, createBig)
	if err != nil {
		return load{}, err
	}
	defer one.close(ctx)
	if err := resetPeakMemory(s.daemons); err != nil {
		return load{}, err
	}
	start := time.Now()
	if err := executeOn(ctx, one[0], fillBig(rows)); err != nil {
		return load{}, err
	}
	result.seconds = time.Since(start).Seconds()
	if err := errors.Join(executeOn(ctx, one[0], "DROP TABLE big"), s.settle(ctx)); err != nil {
		return load{}, err
	}
	result.mib, err = peakMemory(s.daemons)
	return result, err
}
