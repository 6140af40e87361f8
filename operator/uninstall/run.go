package uninstall

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/sql/schema"
)

const (
	holdWait   = 40 * time.Second // until no commit is in progress; shorter than a node keeps a hold
	forgetWait = 2 * time.Minute  // until an mtmd has restarted without its journal
	pollEvery  = 100 * time.Millisecond
)

// Run carries out a plan without problems, and may add warnings to it.
func (p *Plan) Run(ctx context.Context) error {
	if len(p.Problems) > 0 {
		return admin.ErrPrecheck
	}
	if err := p.stopCommits(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := p.remove(ctx); err != nil {
		return fmt.Errorf("%w\nRun the same command again to continue", err)
	}
	return nil
}

func (p *Plan) remove(ctx context.Context) error {
	daemons := slices.DeleteFunc(slices.Clone(p.Servers), func(s Server) bool { return s.Membership == admin.MemberNone })
	if err := p.step(ctx, daemons, "dissolving the cluster", forget); err != nil {
		return err
	}
	err := p.step(ctx, p.Servers, "ending prepared transactions", func(ctx context.Context, s Server) error { return s.SettlePrepared(ctx, p.opts.Decisions) })
	if err != nil {
		return err
	}
	removal := schema.Removal{Positions: schema.Positions{}, KeepModes: p.opts.KeepModes}
	for _, s := range p.Servers {
		p.opts.Progress("reading the sequences of " + s.Name)
		positions, err := s.ReadSequencePositions(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		removal.Positions.Advance(positions)
	}
	p.warnOfUnbound(removal.Positions)
	return p.step(ctx, p.Servers, "removing mtm's objects", func(ctx context.Context, s Server) error { return s.RemoveInstallation(ctx, removal) })
}

// step does something on all these servers at once, and waits for all even if one fails.
func (p *Plan) step(ctx context.Context, servers []Server, what string, do func(context.Context, Server) error) error {
	if len(servers) > 0 && what != "" {
		p.opts.Progress(what)
	}
	var g errgroup.Group
	for _, s := range servers {
		g.Go(func() error {
			if err := do(ctx, s); err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// stopCommits returns when the members commit nothing, and hold the same rows. After an error they commit again.
func (p *Plan) stopCommits(ctx context.Context) error {
	members := slices.DeleteFunc(slices.Clone(p.Servers), func(s Server) bool { return !s.serves() })
	ctx, cancel := context.WithTimeout(ctx, holdWait)
	defer cancel()
	err := p.step(ctx, members, "waiting for commits in progress", func(ctx context.Context, s Server) error { return s.HoldCommits(ctx, true) })
	if err == nil && !p.begun() {
		err = poll(ctx, func() error { return p.atRest(ctx, members) })
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectWait)
		defer cancel()
		_ = p.step(ctx, members, "", func(ctx context.Context, s Server) error { return s.HoldCommits(ctx, false) }) // a hold also expires
	}
	return err
}

// atRest says why the members may differ. Each commit is prepared on all members of its generation, so with none prepared all have it.
func (p *Plan) atRest(ctx context.Context, members []Server) error {
	var generation uint64
	for i, s := range members {
		now, err := inspect(ctx, s)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", s.Name, err)
		case now.Membership != admin.MemberOnline || i > 0 && now.Generation != generation:
			return fmt.Errorf("%s is not online with the other nodes", s.Name)
		}
		generation = now.Generation
		for _, t := range now.Prepared {
			if t.Name == "" || t.Ending != schema.EndUndecided || p.opts.Decisions.Of(t) == schema.EndUndecided {
				return fmt.Errorf("%s: transaction %s is still prepared", s.Name, strings.TrimSpace(t.GID+" "+t.Name))
			}
		}
	}
	return nil
}

// forget returns when the mtmd waits for a cluster, and PostgreSQL has ended its former sessions.
func forget(ctx context.Context, s Server) error {
	ctx, cancel := context.WithTimeout(ctx, forgetWait)
	defer cancel()
	if err := s.ForgetCluster(ctx); err != nil && !errors.Is(err, admin.ErrNotReachable) { // its restart may cut the answer off
		return err
	}
	return poll(ctx, func() error {
		now, err := inspect(ctx, s)
		if err == nil && (now.Membership != admin.MemberNone || now.Running) {
			return errors.New("its mtmd has not left the cluster")
		}
		return err
	})
}

// poll tries until there is no error or ctx ends, and then returns the last one that ctx did not cause.
func poll(ctx context.Context, try func() error) (last error) {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return last
		case <-time.After(pollEvery):
		}
	}
}

// warnOfUnbound names the sequences whose values on absent nodes nothing tells.
func (p *Plan) warnOfUnbound(positions schema.Positions) {
	const shown = 20
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(positions)), func(name string) bool { return !positions[name].Unbound })
	missing := p.missing()
	if len(names) == 0 || len(missing) == 0 {
		return
	}
	if len(names) > shown {
		names = append(names[:shown], fmt.Sprintf("… (%d in all)", len(names)))
	}
	p.Warnings = append(p.Warnings, fmt.Sprintf("no column shows how far nodes %v have counted in these sequences: %s. Advance them with setval.",
		missing, strings.Join(names, ", ")))
}
