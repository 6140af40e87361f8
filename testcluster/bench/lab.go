package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mtm/testcluster/devcluster"
)

// lab holds what the subjects of one run share: a directory, the report, and two systems that start when they are first needed.
type lab struct {
	choices
	dir       string
	report    io.Writer
	reportErr error // of the first write that failed
	started   time.Time
	mtmd      string
	pgBin     string
	shared    *system // three nodes, linked directly
	single    *system // one stock PostgreSQL
}

// progress tells the operator what is being done.
func (l *lab) progress(text string) {
	_, _ = fmt.Fprintf(os.Stderr, "[%4.0f s] %s\n", time.Since(l.started).Seconds(), text)
}

// print adds Markdown to the report.
func (l *lab) print(text string) {
	_, err := io.WriteString(l.report, text)
	l.reportErr = cmp.Or(l.reportErr, err)
}

// introduce finds the programs, and heads the report with the machine and the versions.
func (l *lab) introduce(ctx context.Context) (err error) {
	if l.pgBin, err = devcluster.FindPgBin(); err != nil {
		return err
	}
	if l.mtmd, err = devcluster.FindMtmd(ctx); err != nil {
		return err
	}
	l.print(fmt.Sprintf("%s, %s.\nMedians of %d alternating runs; the lowest and the highest are in brackets.\n",
		machine(l.dir), versionOf(ctx, filepath.Join(l.pgBin, "postgres")), l.rounds))
	if changed := slices.Concat(l.settings, l.mtmdSet); len(changed) > 0 {
		l.print("Settings: " + strings.Join(changed, ", ") + ".\n")
	}
	if path := os.Getenv("MTM_MTMD"); path != "" {
		l.print("mtmd is " + path + ".\n")
	}
	return nil
}

// start makes a system in a directory of its own.
func (l *lab) start(ctx context.Context, title string, o devcluster.Options) (*system, error) {
	l.progress(fmt.Sprintf("starting %s, nodes: %d", title, o.Nodes))
	dir, err := os.MkdirTemp(l.dir, "")
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, err
	}
	o.DieWithParent, o.Settings = true, slices.Concat(common, o.Settings, l.settings)
	if !o.PostgresOnly {
		o.Socket, o.Mtmd, o.MtmdSettings = true, cmp.Or(o.Mtmd, l.mtmd), l.mtmdSet
	}
	s := &system{title: title, elections: l.elections}
	if s.cluster, err = devcluster.Start(ctx, dir, o); err != nil {
		return nil, err
	}
	for _, n := range s.cluster.Info(ctx).Nodes {
		s.servers = append(s.servers, n.PostgresPid)
		if o.PostgresOnly {
			s.urls = append(s.urls, n.PgURL)
		} else {
			s.urls, s.daemons, s.pages = append(s.urls, n.URL), append(s.daemons, n.MtmdPid), append(s.pages, n.HTTP)
		}
	}
	if !o.PostgresOnly {
		if err := s.awaitCommits(ctx); err != nil {
			return nil, errors.Join(err, s.stop(ctx))
		}
	}
	return s, nil
}

// mtm is the shared cluster.
func (l *lab) mtm(ctx context.Context) (_ *system, err error) {
	if l.shared == nil {
		l.shared, err = l.start(ctx, "mtm", devcluster.Options{Nodes: 3, NoProxy: true})
	}
	return l.shared, err
}

// mtmAndSingle are the shared cluster and, unless mtm is measured alone, one stock PostgreSQL.
func (l *lab) mtmAndSingle(ctx context.Context) ([]*system, error) {
	ours, err := l.mtm(ctx)
	if err != nil || l.alone {
		return []*system{ours}, err
	}
	if l.single == nil {
		l.single, err = l.start(ctx, "one server", devcluster.Options{Nodes: 1, PostgresOnly: true, Settings: []string{"wal_level=replica"}})
	}
	return []*system{ours, l.single}, err
}

func (l *lab) stopShared(ctx context.Context) error {
	err := errors.Join(l.shared.stop(ctx), l.single.stop(ctx))
	l.shared, l.single = nil, nil
	return err
}
