package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// sample is what one turn of one system gave.
type sample struct {
	count   int           // transactions that succeeded
	failed  int           // attempts that ended in an error, whether or not the client tried again
	rate    float64       // of count, per second
	latency time.Duration // the median of the turn, or sysbench's mean; 0 if the client does not tell
	cpu     usage
}

func rateOf(s sample) float64    { return s.rate }
func latencyOf(s sample) float64 { return milliseconds(s.latency) }

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// alternate gives each of n contenders a turn, and then again, so that a machine that grows slower does so for all. The results are by contender.
func alternate[T any](rounds, n int, turn func(contender, round int) (T, error)) ([][]T, error) {
	results := make([][]T, n)
	for round := range rounds {
		for i := range n {
			one, err := turn(i, round)
			if err != nil {
				return nil, err
			}
			results[i] = append(results[i], one)
		}
	}
	return results, nil
}

// column picks element i out of the rows that have one.
func column[T any](rows [][]T, i int) (picked []T) {
	for _, row := range rows {
		if i < len(row) {
			picked = append(picked, row[i])
		}
	}
	return picked
}

// series is one figure of every turn of a contender.
type series []float64

func seriesOf[T any](turns []T, figure func(T) float64) (s series) {
	for _, turn := range turns {
		s = append(s, figure(turn))
	}
	return s
}

// String is the median, and the range if there are several turns.
func (s series) String() string {
	switch len(s) {
	case 0:
		return "–"
	case 1:
		return number(s[0])
	}
	return fmt.Sprintf("%s (%s to %s)", number(median(s)), number(slices.Min(s)), number(slices.Max(s)))
}

// number has about three significant digits.
func number(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 0.1 || v <= 0:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}

// failedPercent is over the attempts of all turns. A median would hide the failures of one bad turn.
func failedPercent(turns ...sample) float64 {
	sum := together(turns)
	return 100 * float64(sum.failed) / float64(sum.count+sum.failed)
}

// rateColumns heads the cells of rateCells.
const rateColumns = "tps | failed, %"

// rateCells is the rate of the transactions that succeeded, and the share of those that did not.
func rateCells(turns []sample) string {
	return seriesOf(turns, rateOf).String() + " | " + percentText(failedPercent(turns...))
}

// percentText is "0" only if nothing failed.
func percentText(percent float64) string {
	if percent == 0 {
		return "0"
	}
	return number(max(percent, 0.001))
}

// cpuColumns heads the cells of cpuCells.
const cpuColumns = "CPU, ms | servers | mtmd | client"

// cpuCells is the processor time per transaction, in all and by kind of process. Each is a median of its own.
func cpuCells(turns []sample) string {
	var cells []string
	for _, part := range []func(usage) time.Duration{
		usage.total,
		func(u usage) time.Duration { return u.servers },
		func(u usage) time.Duration { return u.daemons },
		func(u usage) time.Duration { return u.client },
	} {
		each := median(seriesOf(turns, func(s sample) float64 { return milliseconds(part(s.cpu)) / float64(s.count) }))
		if each == 0 {
			cells = append(cells, "–")
		} else {
			cells = append(cells, number(each))
		}
	}
	return strings.Join(cells, " | ")
}

// section is a heading, the method in words, and the head of a table. The first labels columns are text, the others figures.
func section(title, method, columns string, labels int) string {
	figures := strings.Count(columns, "|") + 1 - labels
	return fmt.Sprintf("\n### %s\n\n%s\n\n| %s |\n|%s%s\n", title, method, columns, strings.Repeat("---|", labels), strings.Repeat("---:|", figures))
}

func clientsText(n int) string {
	if n == 1 {
		return "1 client"
	}
	return fmt.Sprintf("%d clients", n)
}

// together joins the counts and rates of clients that ran at the same time.
func together(parts []sample) (sum sample) {
	for _, p := range parts {
		sum.count, sum.failed, sum.rate = sum.count+p.count, sum.failed+p.failed, sum.rate+p.rate
	}
	return sum
}
