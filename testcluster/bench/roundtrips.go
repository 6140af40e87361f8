package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// longRoundTrip is long enough for the noise in a commit's own time not to matter.
const longRoundTrip = 40 * time.Millisecond

// roundTrips finds how often a commit waits for the network: the latency that delay adds, divided by the round-trip time that it adds.
func (l *lab) roundTrips(ctx context.Context) (goals []goal, err error) {
	delays := []time.Duration{0, longRoundTrip}
	echoes, err := alternate(l.rounds, len(delays), func(i, _ int) (time.Duration, error) { return echoTime(ctx, delays[i]) })
	if err != nil {
		return nil, err
	}
	added := median(seriesOf(echoes[1], milliseconds)) - median(seriesOf(echoes[0], milliseconds))
	s, err := l.startLinked(ctx, 3)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.stop(ctx)) }()
	seconds := l.turnSeconds(2)
	table := section("Round trips", fmt.Sprintf("One client updates single rows on one of three nodes, in runs of %d s, whose median latency counts. "+
		"The delay adds %s ms to the round trip of an echo.", seconds, number(added)), "`mtm.wait_peer_commits` | latency without delay, ms | with delay, ms | round trips", 1)
	for _, mode := range []struct {
		wait   string
		target target
	}{{"off", target{atMost, 1.2, 1}}, {"on", target{atMost, 1.2, 1}}} {
		client, err := openSessions(ctx, s.urls[0], 1, "SET mtm.wait_peer_commits = "+mode.wait)
		if err != nil {
			return nil, err
		}
		turns, err := alternate(l.rounds, len(delays), func(i, _ int) (sample, error) {
			one, err := s.delayedTurn(ctx, client, delays[i], seconds)
			l.progress(fmt.Sprintf("wait_peer_commits %s, round trip %v: %.1f ms", mode.wait, delays[i], latencyOf(one)))
			return one, err
		})
		client.close(ctx)
		if err != nil {
			return nil, err
		}
		near, far := seriesOf(turns[0], latencyOf), seriesOf(turns[1], latencyOf)
		slower := median(far) - median(near)
		table += fmt.Sprintf("| `%s` | %s | %s | %.2f |\n", mode.wait, near, far, slower/added)
		goals = append(goals, goal{target: mode.target, what: "round trips per commit, `wait_peer_commits` " + mode.wait,
			ours: number(slower) + " ms more", beside: "an echo: " + number(added) + " ms more", figure: slower / added})
	}
	l.print(table)
	return goals, nil
}
