package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/testcluster/devcluster"
)

// Distance names the slow fault that makes no node sick.
const Distance = "distance"

// slowFaults need a cluster in which everything runs. Each lasts until Injector.over says so.
var slowFaults = []Fault{
	{Name: "limping postgres", scope: ofNode, inject: limp(devcluster.Postgres, 2*time.Second)},
	{Name: "limping mtmd", scope: ofNode, inject: limp(devcluster.Mtmd, 600*time.Millisecond)}, // less than heartbeat_recv_timeout
	{Name: "slow journal", scope: ofNode, can: disks, inject: slowJournal},
	{Name: "flapping links", scope: ofNode, inject: flappingLinks},
	{Name: "lossy links", scope: ofNode, can: many, inject: lossyLinks},
	{Name: "leaking pool", scope: ofNode, can: func(in *Injector) bool { return in.Role != "" }, inject: leakingPool},
	{Name: "no connections", scope: ofNode, inject: noConnections},
	{Name: "broken table", scope: ofNode, can: func(in *Injector) bool { return in.Breakable && many(in) }, inject: brokenTable},
	{Name: Distance, scope: ofNobody, inject: distance},
}

// Slow lists the slow faults that the options and the cluster allow.
func (in *Injector) Slow() []Fault { return in.allowed(slowFaults) }

// Sustain injects a fault of Slow, and keeps it up until over returns true. Mend afterwards.
func (in *Injector) Sustain(ctx context.Context, f Fault, over func() bool) error {
	in.Log("%s %s begins", time.Now().Format("15:04:05.000"), f.Name)
	in.over = over
	defer func() { in.over = nil }()
	return in.Inject(ctx, f)
}

// SustainOn is Sustain on node id.
func (in *Injector) SustainOn(ctx context.Context, f Fault, id int, over func() bool) error {
	in.target = []int{slices.Index(in.ids, id)}
	defer func() { in.target = nil }()
	return in.Sustain(ctx, f, over)
}

// Names lists all faults, slow or not.
func Names() (names []string) {
	for _, f := range slices.Concat(All, slowFaults) {
		names = append(names, f.Name)
	}
	return names
}

func (in *Injector) lasts(ctx context.Context) bool {
	return ctx.Err() == nil && in.over != nil && !in.over()
}

func (in *Injector) waitOut(ctx context.Context) {
	for in.lasts(ctx) {
		sleep(ctx, 100*time.Millisecond)
	}
}

// upTo chooses a time between half of limit and limit.
func (in *Injector) upTo(limit time.Duration) time.Duration {
	return (limit - time.Duration(in.rng.Int64N(int64(limit/2)))).Round(time.Millisecond)
}

// limp lets a process run for only a moment between stalls.
func limp(w devcluster.What, longest time.Duration) func(context.Context, *Injector) (string, error) {
	return func(ctx context.Context, in *Injector) (what string, err error) {
		id, stall := in.node(), in.upTo(longest)
		for err == nil && in.lasts(ctx) {
			err = in.Dev.Freeze(ctx, id, w)
			sleep(ctx, stall)
			err = errors.Join(err, in.Dev.Thaw(ctx, id, w))
			sleep(ctx, 50*time.Millisecond)
		}
		return fmt.Sprintf("node %d, stalls of %v", id, stall), err
	}
}

func slowJournal(ctx context.Context, in *Injector) (string, error) {
	id, d := in.node(), in.upTo(500*time.Millisecond)
	err := in.Dev.SetDisk(id, fmt.Sprintf("slow-journal %d", d.Microseconds()))
	in.waitOut(ctx)
	return fmt.Sprintf("node %d, %v for a sync", id, d), err
}

func flappingLinks(ctx context.Context, in *Injector) (what string, err error) {
	id, down, up := in.node(), in.upTo(1600*time.Millisecond), in.upTo(2*time.Second)
	sides := fmt.Sprintf("%d/%s", id, in.others(id, true))
	for err == nil && in.lasts(ctx) {
		err = in.Dev.Partition(ctx, sides, false)
		sleep(ctx, down)
		err = errors.Join(err, in.Dev.Heal(ctx))
		sleep(ctx, up)
	}
	return fmt.Sprintf("%s, down for %v, up for %v", sides, down, up), err
}

func lossyLinks(ctx context.Context, in *Injector) (string, error) {
	id, percent := in.node(), 5+in.rng.IntN(26)
	err := in.slowLinks(ctx, id, 0, float64(percent)/100)
	in.waitOut(ctx)
	return fmt.Sprintf("node %d, %d %%", id, percent), err
}

// distance moves one node away from the others, or all from each other.
func distance(ctx context.Context, in *Injector) (what string, err error) {
	far, trip := in.ids, time.Duration(1+in.rng.IntN(3))*100*time.Millisecond
	if in.chance(0.5) {
		far = []int{in.anyNode()}
	}
	for _, id := range far {
		err = errors.Join(err, in.slowLinks(ctx, id, trip/2, 0))
	}
	in.waitOut(ctx)
	return fmt.Sprintf("nodes %v, %v for a round trip", far, trip), err
}

func (in *Injector) slowLinks(ctx context.Context, id int, delay time.Duration, loss float64) (err error) {
	for _, other := range in.ids {
		if other != id {
			err = errors.Join(err, in.Dev.Slow(ctx, fmt.Sprintf("%d-%d", id, other), delay, loss))
		}
	}
	return err
}

// leakingPool takes every connection that a gateway gives to an ordinary role.
func leakingPool(ctx context.Context, in *Injector) (string, error) {
	id := in.node()
	gateway, _ := in.Dev.In("").URLs(id)
	held, err := in.exhaust(ctx, gateway, in.Role)
	return fmt.Sprintf("node %d, %d held", id, held), err
}

// noConnections takes every connection of a PostgreSQL, also those reserved for superusers.
func noConnections(ctx context.Context, in *Injector) (string, error) {
	id := in.node()
	_, direct := in.Dev.In("").URLs(id)
	held, err := in.exhaust(ctx, direct, "")
	return fmt.Sprintf("node %d, %d held", id, held), err
}

// exhaust opens connections while the fault lasts, and at least until one is refused. An empty role is that of url.
func (in *Injector) exhaust(ctx context.Context, url, role string) (held int, err error) {
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		return 0, err
	}
	cfg.User, cfg.ConnectTimeout = cmp.Or(role, cfg.User), time.Minute
	for full := false; !full || in.lasts(ctx); {
		conn, err := pgconn.ConnectConfig(ctx, cfg)
		if err == nil {
			defer conn.Close(ctx) //nolint:errcheck // the server may have ended it
			held++
			continue
		}
		var refusal *pgconn.PgError
		if full = full || errors.As(err, &refusal) && refusal.Code == "53300"; !full && !in.lasts(ctx) {
			return held, fmt.Errorf("the limit of connections was not reached: %w", err)
		}
		sleep(ctx, 100*time.Millisecond)
	}
	return held, nil
}
