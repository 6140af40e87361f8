package main

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"

	"mtm/internal/testutil/releases"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// The commit of the last release without turns, by which the goals of turns and of DDL are set, and its name in the report.
var (
	withoutTurns     = releases.Named("0.6.0").Commit
	withoutTurnsName = "release 0.6.0"
)

// besideEarlier measures two new clusters: one of this tree and, unless mtm is measured alone, one of -against or else of commit.
func (l *lab) besideEarlier(ctx context.Context, commit string, measure func([]*system) ([]goal, error)) ([]goal, error) {
	return l.besideEarlierWith(ctx, commit, devcluster.Options{Nodes: 3, NoProxy: true}, measure)
}

// besideEarlierWith is besideEarlier for clusters with the options o.
func (l *lab) besideEarlierWith(ctx context.Context, commit string, o devcluster.Options, measure func([]*system) ([]goal, error)) (_ []goal, err error) {
	titles, daemons := []string{"mtm"}, []string{l.mtmd}
	if commit = cmp.Or(l.against, commit); !l.alone {
		l.progress("building " + commit)
		dir, err := testcluster.BuildRelease(ctx, commit)
		if err != nil {
			return nil, err
		}
		title := commit
		if commit == withoutTurns {
			title = withoutTurnsName
		}
		titles, daemons = append(titles, title), append(daemons, filepath.Join(dir, "mtmd"))
	}
	var systems []*system
	defer func() {
		for _, s := range systems {
			err = errors.Join(err, s.stop(ctx))
		}
	}()
	for i, mtmd := range daemons {
		o.Mtmd = mtmd
		s, err := l.start(ctx, titles[i], o)
		if err != nil {
			return nil, err
		}
		systems = append(systems, s)
	}
	return measure(systems)
}
