package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"mtm/testcluster/devcluster"
)

// Options of New. Dev and Seed must be given.
type Options struct {
	Dev       *devcluster.Cluster
	Seed      uint64
	Points    []string                         // names of mtmd's fail points; none: no kill at a step
	Only      []string                         // names of faults; none: all that the cluster can have
	Role      string                           // an ordinary role that may log in; none: no leaking pool
	Breakable bool                             // clients write a table whose index fails on a node that Break has broken
	Log       func(format string, args ...any) // told what is done; may be nil
	Relief    func()                           // called by Mend when nodes cannot catch up with the load for reliefAfter; may be nil
}

// reliefAfter is how long Mend lets nodes catch up under load. A machine that runs all nodes, the load and more has no
// processor to spare for one that recovers.
const reliefAfter = 30 * time.Second

// mendWait is how long nodes may take to be online after the last fault, without load.
const mendWait = 2 * time.Minute

// process is one of a node's two.
type process struct {
	node int
	what devcluster.What
}

// parts are the processes that w names.
func parts(id int, w devcluster.What) []process {
	if w == devcluster.Both {
		return []process{{id, devcluster.Mtmd}, {id, devcluster.Postgres}}
	}
	return []process{{id, w}}
}

// Injector does things to a cluster. It is for one goroutine.
type Injector struct {
	Options
	rng     *rand.Rand
	ids     []int
	referee bool
	faults  []Fault
	frozen  map[process]bool
	armed   map[int]bool // mtmd that will die at a step, unless it has
	count   map[string]int
	health  Health
	target  []int       // during StrikeOne and SustainOn, the indexes in ids of the node and of the other end of the link
	over    func() bool // during Sustain
}

// New makes an Injector. A name in Only that is unknown is an error.
func New(ctx context.Context, o Options) (*Injector, error) {
	if o.Log == nil {
		o.Log = func(string, ...any) {}
	}
	in := &Injector{
		Options: o, rng: rand.New(rand.NewPCG(o.Seed, 1)), ids: o.Dev.IDs(), referee: o.Dev.Info(ctx).Referee != nil,
		frozen: map[process]bool{}, armed: map[int]bool{}, count: map[string]int{},
	}
	for _, name := range o.Only {
		if !slices.Contains(Names(), name) {
			return nil, fmt.Errorf("no fault %q", name)
		}
	}
	if in.health.voters = len(in.ids); in.referee {
		in.health.voters++
	}
	if in.faults = in.allowed(All); len(in.faults)+len(in.Slow()) == 0 {
		return nil, errors.New("no fault is left to choose from")
	}
	return in, nil
}

func (in *Injector) allowed(all []Fault) []Fault {
	return filter(all, func(f Fault) bool {
		return (len(in.Only) == 0 || slices.Contains(in.Only, f.Name)) && (f.can == nil || f.can(in))
	})
}

func filter(all []Fault, keep func(Fault) bool) []Fault {
	return slices.DeleteFunc(slices.Clone(all), func(f Fault) bool { return !keep(f) })
}

// CanStrike is false if Only names nothing but slow faults.
func (in *Injector) CanStrike() bool { return len(in.faults) > 0 }

// Counts is how often each fault was injected.
func (in *Injector) Counts() map[string]int { return in.count }

// Strike injects so many faults, one after another with pauses between them; what they break stays broken, often, so that they
// meet. Mend afterwards.
func (in *Injector) Strike(ctx context.Context, faults int) error {
	return in.strike(ctx, in.faults, faults)
}

// StrikeOne is Strike on one node, one link or the referee, so that a majority stays healthy. At times the nodes are far apart.
// If Only allows no such fault, it is Strike.
func (in *Injector) StrikeOne(ctx context.Context, faults int) error {
	narrow := filter(in.faults, func(f Fault) bool { return f.scope != ofSeveral })
	if len(narrow) == 0 {
		return in.Strike(ctx, faults)
	}
	if far := filter(in.Slow(), func(f Fault) bool { return f.Name == Distance }); len(far) > 0 && in.chance(0.25) {
		if err := in.strike(ctx, far, 1); err != nil {
			return err
		}
	}
	chosen := narrow[in.rng.IntN(len(narrow))].scope
	in.target = in.rng.Perm(len(in.ids))
	defer func() { in.target = nil }()
	return in.strike(ctx, filter(narrow, func(f Fault) bool { return f.scope == chosen }), faults)
}

func (in *Injector) strike(ctx context.Context, from []Fault, faults int) error {
	if len(from) == 0 {
		return errors.New("only slow faults are left to choose from")
	}
	for range faults {
		f := from[in.rng.IntN(len(from))]
		if err := in.Inject(ctx, f); err != nil {
			return err
		}
		in.pause(ctx, 2500*time.Millisecond)
	}
	return nil
}

// Inject does one fault now, to whom the seed says.
func (in *Injector) Inject(ctx context.Context, f Fault) error {
	in.count[f.Name]++
	switch f.scope { // node and pair note the other scopes
	case ofSeveral:
		in.health.strike(in.ids...)
	case ofReferee:
		in.health.strike()
	}
	what, err := f.inject(ctx, in)
	in.Log("%s %s: %s", time.Now().Format("15:04:05.000"), f.Name, what)
	if err != nil {
		return fmt.Errorf("%s (%s): %w", f.Name, what, err)
	}
	return nil
}

// Note records a fault that the caller is about to inject into a node by itself.
func (in *Injector) Note(name string, id int) {
	in.count[name]++
	in.health.strike(id)
	in.Log("%s %s: node %d", time.Now().Format("15:04:05.000"), name, id)
}

// Mend undoes everything: who is frozen goes on, the network and the disks are good, what does not run is started. It
// returns when all nodes are online, or ctx is over.
func (in *Injector) Mend(ctx context.Context) error {
	in.Log("%s mend", time.Now().Format("15:04:05.000"))
	err := errors.Join(in.Dev.Heal(ctx), in.goodDisks())
	for _, id := range in.ids {
		err = errors.Join(err, in.thaw(ctx, id))
	}
	for id := range in.armed {
		err = errors.Join(err, in.Dev.Kill(ctx, id, devcluster.Mtmd))
		delete(in.armed, id)
	}
	if err != nil {
		return err
	}
	end := time.Now().Add(reliefAfter)
	for in.Relief != nil && time.Now().Before(end) && ctx.Err() == nil {
		if in.startAll(ctx) == nil {
			return nil
		}
	}
	if in.Relief != nil {
		in.Log("%s the load is held back", time.Now().Format("15:04:05.000"))
		in.count["(load held back)"]++
		in.Relief()
	}
	for end = time.Now().Add(mendWait); ; {
		if err = in.startAll(ctx); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

// startAll starts what does not run, and gives it a few seconds to be online: a PostgreSQL whose disk was bad may run still, and end
// by itself a moment later.
func (in *Injector) startAll(ctx context.Context) (err error) {
	if in.referee {
		err = in.Dev.StartNode(ctx, 0, devcluster.Referee)
	}
	for _, id := range in.ids {
		err = errors.Join(err, in.Dev.StartNode(ctx, id, devcluster.Both))
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return in.Dev.WaitStatus(ctx, "online", in.ids...)
}

// pause waits for a part of limit that the seed chooses.
func (in *Injector) pause(ctx context.Context, limit time.Duration) {
	t := time.NewTimer(time.Duration(in.rng.Int64N(int64(limit))))
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

func (in *Injector) chance(p float64) bool { return in.rng.Float64() < p }

func (in *Injector) anyNode() int { return in.ids[in.rng.IntN(len(in.ids))] }

// node chooses a node, which is sick from now on.
func (in *Injector) node() int {
	id := in.anyNode()
	if in.target != nil {
		id = in.ids[in.target[0]]
	}
	in.health.strike(id)
	return id
}

// pair chooses two nodes, whose link is sick from now on.
func (in *Injector) pair() (int, int) {
	order := in.rng.Perm(len(in.ids))
	if in.target != nil {
		order = in.target
	}
	a, b := in.ids[order[0]], in.ids[order[1]]
	in.health.strike(a, b)
	return a, b
}

func (in *Injector) what() devcluster.What {
	return []devcluster.What{devcluster.Mtmd, devcluster.Postgres, devcluster.Both}[in.rng.IntN(3)]
}

// thaw lets what is frozen of a node go on.
func (in *Injector) thaw(ctx context.Context, id int) (err error) {
	for _, p := range parts(id, devcluster.Both) {
		if in.frozen[p] {
			delete(in.frozen, p)
			err = errors.Join(err, in.Dev.Thaw(ctx, id, p.what))
		}
	}
	return err
}

// start brings a node up again without waiting until it is online; who is frozen goes on.
func (in *Injector) start(ctx context.Context, id int) error {
	if err := in.thaw(ctx, id); err != nil {
		return err
	}
	return in.Dev.StartNode(ctx, id, devcluster.Both)
}
