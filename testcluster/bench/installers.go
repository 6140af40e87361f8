package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"mtm/testcluster/devcluster"
	"mtm/testcluster/internal/programs"
)

var installerTarget = target{direction: atMost, required: 0.5}

// installed are the programs whose installers are measured. An installer cannot be shortened, so a short run has only the quicker one.
func (c choices) installed() []programs.Program {
	if c.quick || c.seconds > 0 {
		return []programs.Program{programs.Kea}
	}
	return []programs.Program{programs.Kea, programs.Redmine}
}

func installersPrograms(c choices) (err error) {
	for _, p := range c.installed() {
		err = errors.Join(err, p.Check(context.Background()))
	}
	return err
}

// installers compares the processor time that all nodes spend on real installers with that of the newest release.
func (l *lab) installers(ctx context.Context) ([]goal, error) {
	return l.besideEarlierWith(ctx, withoutTurns, devcluster.Options{Nodes: 3, NoProxy: true, AllDatabases: true}, func(systems []*system) (goals []goal, _ error) {
		table := section("Installers", "A program's own installer fills a new database through node 2, as its ordinary owner. "+
			"Processor time is that of PostgreSQL and mtmd on all nodes, without the installer's own.", "program | system | s | CPU, s | servers | mtmd", 2)
		cpuOf := func(s sample) float64 { return (s.cpu.servers + s.cpu.daemons).Seconds() }
		for _, p := range l.installed() {
			turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) {
				s, err := l.install(ctx, systems[i], p)
				l.progress(fmt.Sprintf("%s's installer, %s: %.1f s of processor time", p.Name, systems[i].title, cpuOf(s)))
				return s, err
			})
			if err != nil {
				return nil, err
			}
			for i, s := range systems {
				middle := func(of func(sample) time.Duration) string {
					return number(median(seriesOf(turns[i], func(s sample) float64 { return of(s).Seconds() })))
				}
				table += fmt.Sprintf("| %s | %s | %s | %s | %s | %s |\n", p.Name, s.title, middle(func(s sample) time.Duration { return s.latency }), seriesOf(turns[i], cpuOf),
					middle(func(s sample) time.Duration { return s.cpu.servers }), middle(func(s sample) time.Duration { return s.cpu.daemons }))
			}
			if !l.alone {
				goals = append(goals, ratioGoal("processor time of "+p.Name+"'s installer", installerTarget, "s",
					seriesOf(turns[0], cpuOf), systems[1].title, seriesOf(turns[1], cpuOf)))
			}
		}
		l.print(table)
		return goals, nil
	})
}

// install is one turn. It compares the nodes and drops the database, so that every turn meets the same server.
func (l *lab) install(ctx context.Context, s *system, p programs.Program) (sample, error) {
	dir, err := os.MkdirTemp(l.dir, "")
	if err != nil {
		return sample{}, err
	}
	site, err := p.NewSite(ctx, dir, s.urls[1])
	if err != nil {
		return sample{}, err
	}
	if err := p.CreateDatabase(ctx, s.urls[1]); err != nil {
		return sample{}, err
	}
	result, err := s.metered(func() (sample, error) {
		start := time.Now()
		if err := site.Install(ctx); err != nil {
			return sample{}, err
		}
		return sample{latency: time.Since(start)}, s.settle(ctx)
	})
	if err != nil {
		return sample{}, err
	}
	if err := s.cluster.In(p.Database()).WaitEqual(ctx, serverWait, s.cluster.IDs()...); err != nil {
		return sample{}, err
	}
	return result, execute(ctx, s.urls[1], "DROP DATABASE "+p.Database(), "DROP ROLE "+p.Database())
}
