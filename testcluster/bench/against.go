package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// The systems of -against: mtm as it was at another commit, in a cluster of its own.
const (
	otherCluster = "other"
	otherOne     = "other-one"
	otherSpread  = "other-spread"
)

// counterpart names, for a system of this tree, the same system of the other commit.
var counterpart = map[string]string{mtmOne: otherOne, mtm3: otherSpread}

// withCounterparts puts each system's counterpart right after it, so that their turns alternate.
func withCounterparts(systems []string) (all []string) {
	for _, system := range systems {
		all = append(all, system)
		if other, found := counterpart[system]; found {
			all = append(all, other)
		}
	}
	return all
}

// comparison is a table of the median rates of this tree and of commit.
func comparison(commit string, cells []cell) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n### Against %s\n\nMedians of the runs, in tps.\n\n| workload | clients | system | this tree | %[1]s | ratio |\n|---|---:|---|---:|---:|---:|\n", commit)
	for _, c := range cells {
		other := find(cells, counterpart[c.system], c.workload, c.clients)
		if other == nil || median(other.turns) == 0 {
			continue
		}
		now, then := median(c.turns), median(other.turns)
		fmt.Fprintf(&b, "| %s | %d | %s | %.0f | %.0f | %.2f |\n", c.workload, c.clients, c.system, now, then, now/then)
	}
	return b.String()
}

func writeComparison(w io.Writer, commit string, cells []cell) error {
	if commit == "" {
		return nil
	}
	_, err := io.WriteString(w, comparison(commit, cells))
	return err
}

// median is 0 of no values.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
