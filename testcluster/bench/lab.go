package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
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

// system is a running cluster of mtm, or one stock PostgreSQL.
type system struct {
	processes
	title   string
	cluster *devcluster.Cluster
	urls    []string // where clients go, by node
	hasRole bool     // ordinaryRole has made it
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
	l.print(fmt.Sprintf("%s, %s.\nMedians of %d alternating turns; the lowest and the highest are in brackets.\n",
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
	s := &system{title: title}
	if s.cluster, err = devcluster.Start(ctx, dir, o); err != nil {
		return nil, err
	}
	for _, n := range s.cluster.Info(ctx).Nodes {
		s.servers = append(s.servers, n.PostgresPid)
		if o.PostgresOnly {
			s.urls = append(s.urls, n.PgURL)
		} else {
			s.urls, s.daemons = append(s.urls, n.URL), append(s.daemons, n.MtmdPid)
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

// stop ends a system, if there is one, and deletes its files. It fails if the nodes differ: their figures would mean nothing.
func (s *system) stop(ctx context.Context) (err error) {
	if s == nil {
		return nil
	}
	if len(s.daemons) > 0 && ctx.Err() == nil {
		err = s.cluster.WaitEqual(ctx, 30*time.Second, s.cluster.IDs()...)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return errors.Join(err, s.cluster.Destroy(ctx))
}

// settle returns when each node has committed. Until then a node may be decoding earlier work, at the cost of the next turn.
func (s *system) settle(ctx context.Context) error {
	if err := execute(ctx, s.urls[0], "CREATE TABLE IF NOT EXISTS settled (node int PRIMARY KEY)"); err != nil {
		return err
	}
	for i, node := range s.urls {
		if err := execute(ctx, node, fmt.Sprintf("INSERT INTO settled VALUES (%d) ON CONFLICT (node) DO UPDATE SET node = excluded.node", i)); err != nil {
			return err
		}
	}
	return nil
}

// findProgram looks in PATH, and where Debian puts servers.
func findProgram(name, debianPackage string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not in PATH: make bench unpacks it on Debian (package %s); or leave its subject out with -subjects", name, debianPackage)
}

// versionOf is what a program says of its version, without its path and its platform.
func versionOf(ctx context.Context, program string) string {
	out, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return filepath.Base(program) + " of an unknown version"
	}
	line, _, _ := strings.Cut(string(out), "\n")
	line, _, _ = strings.Cut(line, " for ")
	words := strings.Fields(line)
	if len(words) > 0 {
		words[0] = filepath.Base(words[0])
	}
	return strings.Join(words, " ")
}

// ordinaryRole makes the role app as docs/install.md does, unless it exists, and gives its URL on node 1.
func (s *system) ordinaryRole(ctx context.Context) (string, error) {
	u, err := url.Parse(s.urls[0])
	if err != nil {
		return "", err
	}
	u.User = url.User("app")
	if !s.hasRole {
		err = execute(ctx, s.urls[0], "CREATE ROLE app LOGIN", "GRANT CREATE ON SCHEMA public TO app")
		s.hasRole = err == nil
	}
	return u.String(), err
}
