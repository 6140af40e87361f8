package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"mtm/testcluster/devcluster"
)

// timedCommands are those of mtmctl that operators and scripts repeat, and that change nothing.
var timedCommands = []string{"status", "check", "events", "verify"}

// checkWarns is the exit code of mtmctl check for a cluster that serves, but needs attention.
const checkWarns = 1

// timeCommands has the times of each of timedCommands, in milliseconds.
func (l *lab) timeCommands(ctx context.Context, s *system) (times []series, _ error) {
	mtmctl, err := devcluster.BuildMtmctl(ctx)
	if err != nil {
		return nil, err
	}
	turns, err := alternate(l.rounds, len(timedCommands), func(i, _ int) (float64, error) {
		began := time.Now()
		_, err := runProgram(ctx, mtmctl, timedCommands[i], "--dev", s.cluster.Dir())
		if exit, is := errors.AsType[*exec.ExitError](err); is && timedCommands[i] == "check" && exit.ExitCode() == checkWarns {
			err = nil // the benchmark's settings are not those of production
		}
		return time.Since(began).Seconds() * 1000, err
	})
	for _, turn := range turns {
		times = append(times, turn)
	}
	return times, err
}

func commandTable(small, large []series) string {
	table := section("Commands", "Each command of `mtmctl` runs on the cluster of the features, before and after it gets its further tables and roles.",
		"command | small, ms | large, ms", 1)
	for i, command := range timedCommands {
		table += fmt.Sprintf("| `%s` | %s | %s |\n", command, small[i], large[i])
	}
	return table
}
