package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

var (
	tpccRate       = target{direction: atLeast, required: 1}
	tpccFailed     = target{direction: below, required: 1}
	tpccConsistent = target{direction: below, required: 1}
)

const terminalsPerNode = 2

// tpcc compares TPC-C on all nodes with the same under an earlier mtmd.
func (l *lab) tpcc(ctx context.Context) ([]goal, error) {
	seconds := l.turnSeconds(20)
	method := fmt.Sprintf("go-tpc with %d warehouses, and %d terminals on each node, as an ordinary role, in runs of %d s. "+
		"A terminal neither waits nor retries. The rate counts all five kinds of transaction.", warehouses, terminalsPerNode, seconds)
	mix := contest{title: "the standard mix", rate: tpccRate, failed: tpccFailed, turn: func(s *system) (sample, error) {
		return s.metered(func() (sample, error) { return s.tpccTurn(ctx, seconds) })
	}}
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) ([]goal, error) {
		for _, s := range systems {
			l.progress("filling " + s.title)
			if err := s.fillTPCC(ctx); err != nil {
				return nil, fmt.Errorf("%s: %w", s.title, err)
			}
		}
		goals, err := l.runContests("TPC-C", method, systems, []contest{mix})
		if err != nil {
			return nil, err
		}
		consistency, err := systems[0].checkTPCC(ctx)
		return append(goals, consistency...), err
	})
}

func (s *system) fillTPCC(ctx context.Context) error {
	app, err := s.ordinaryRole(ctx)
	if err != nil {
		return err
	}
	if _, err := s.goTPC(ctx, 0, "prepare", "--threads=4", "--no-check", "--retry-interval=1s"); err != nil {
		return err
	}
	if err := execute(ctx, app, "ANALYZE"); err != nil {
		return err
	}
	return s.awaitCommits(ctx) // an election during the load does no harm
}

// tpccTurn runs one go-tpc for each node. The rate is over the time until the last has ended.
func (s *system) tpccTurn(ctx context.Context, seconds int) (sample, error) {
	parts := make([]sample, len(s.urls))
	g, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for node := range s.urls {
		g.Go(func() error {
			// Without --ignore-error a terminal would end at its first failure.
			out, err := s.goTPC(ctx, node, "run", "--threads="+strconv.Itoa(terminalsPerNode), fmt.Sprintf("--time=%ds", seconds), "--ignore-error")
			if err == nil {
				parts[node], err = parseTPCCRun(out)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return sample{}, err
	}
	sum := together(parts)
	if sum.count == 0 {
		return sample{}, fmt.Errorf("go-tpc committed nothing; %d transactions failed", sum.failed)
	}
	sum.rate = float64(sum.count) / time.Since(start).Seconds()
	return sum, nil
}

// checkTPCC runs go-tpc's consistency check on one node; stop compares the others with it. An inconsistency is an error as well as a missed goal.
func (s *system) checkTPCC(ctx context.Context) ([]goal, error) {
	// Without this index, one condition reads a warehouse's history once for each customer.
	if err := execute(ctx, s.urls[0], "CREATE INDEX ON history (h_c_w_id, h_c_d_id, h_c_id)"); err != nil {
		return nil, err
	}
	out, err := s.goTPC(ctx, 0, "check", "--threads="+strconv.Itoa(warehouses))
	if err != nil {
		return nil, err
	}
	faults, err := parseTPCCCheck(out)
	if err != nil {
		return nil, err
	}
	if len(faults) > 0 {
		err = errors.New(strings.Join(faults, "\n"))
	}
	return []goal{{target: tpccConsistent, what: "TPC-C: warehouses that fail the consistency check",
		ours: fmt.Sprintf("%d of %d", len(faults), warehouses), beside: "–", figure: float64(len(faults))}}, err
}
