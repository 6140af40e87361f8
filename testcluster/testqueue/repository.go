package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mtm/testcluster/internal/testevents"
)

// recently is how far before the last commit a machine without a record looks for changes.
const recently = 4 * time.Hour

// treeID is git's hash of all files of a checkout. A commit has the same one in every clone.
type treeID string

// repository is a clone, and the tree of its files as they are, with changes that are not committed.
type repository struct {
	dir  string
	tree treeID
}

func openRepository(ctx context.Context, dir string) (r repository, err error) {
	r.dir = dir
	aside, err := os.MkdirTemp("", "testqueue-")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(aside)) }()
	ownIndex := "GIT_INDEX_FILE=" + filepath.Join(aside, "index")
	var tree string
	for _, args := range [][]string{{"read-tree", "HEAD"}, {"add", "--all"}, {"write-tree"}} {
		if tree, err = r.gitWith(ctx, []string{ownIndex}, args...); err != nil {
			return r, err
		}
	}
	r.tree = treeID(tree)
	return r, nil
}

func (r repository) git(ctx context.Context, args ...string) (string, error) {
	return r.gitWith(ctx, nil, args...)
}

func (r repository) gitWith(ctx context.Context, env []string, args ...string) (string, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir, cmd.Env, cmd.Stderr = r.dir, append(os.Environ(), env...), &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(said.Bytes()))
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}

// changes are the differences between an earlier tree and the repository's.
type changes struct {
	paths []string
	tests map[testevents.Name]urgency
}

// history tells what has changed since the tree on which a job last passed.
type history struct {
	head         string // the last commit
	changesSince func(treeID) (changes, error)
}

// history compares with the commit since, if that is given. Otherwise it compares with the job's own tree, or, if this clone lacks that
// tree, with the last commit before the recent ones.
func (r repository) history(ctx context.Context, since string) (h history, err error) {
	if h.head, err = r.git(ctx, "rev-parse", "HEAD"); err != nil {
		return h, err
	}
	base := since
	if base == "" {
		if base, err = r.beforeRecent(ctx); err != nil {
			return h, err
		}
	}
	known := map[treeID]changes{}
	h.changesSince = func(tree treeID) (_ changes, err error) {
		if since != "" {
			tree = ""
		}
		if _, ok := known[tree]; !ok {
			earlier := string(tree)
			if _, err := r.git(ctx, "cat-file", "-e", "--end-of-options", earlier); err != nil {
				earlier = base
			}
			known[tree], err = r.changesSince(ctx, earlier)
		}
		return known[tree], err
	}
	return h, nil
}

// beforeRecent returns the newest commit that is not recent, or the oldest of the clone if all are.
func (r repository) beforeRecent(ctx context.Context) (string, error) {
	text, err := r.git(ctx, "log", "-1", "--format=%ct")
	if err != nil {
		return "", err
	}
	last, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return "", err
	}
	older, errOlder := r.git(ctx, "rev-list", "-1", "--first-parent", fmt.Sprint("--min-age=", time.Unix(last, 0).Add(-recently).Unix()), "HEAD")
	oldest, errOldest := r.git(ctx, "rev-list", "-1", "--first-parent", "--max-parents=0", "HEAD")
	return cmp.Or(older, oldest), errors.Join(errOlder, errOldest)
}

func (r repository) changesSince(ctx context.Context, earlier string) (c changes, err error) {
	list := func(filter string) []string {
		out, errDiff := r.git(ctx, "diff-tree", "-r", "-z", "--name-only", "--diff-filter="+filter, "--end-of-options", earlier, string(r.tree))
		err = errors.Join(err, errDiff)
		return strings.FieldsFunc(out, func(r rune) bool { return r == 0 })
	}
	added, others := list("A"), list("a")
	if err != nil {
		return c, err
	}
	c = changes{paths: slices.Concat(added, others), tests: map[testevents.Name]urgency{}}
	before := map[string]map[string]string{} // by directory and path, the earlier text of each test file that has changed
	for _, name := range c.paths {
		dir := path.Dir(name)
		if !strings.HasSuffix(name, "_test.go") {
			continue
		} else if before[dir] == nil {
			before[dir] = map[string]string{}
		}
		if before[dir][name] = ""; !slices.Contains(added, name) {
			if before[dir][name], err = r.git(ctx, "cat-file", "blob", earlier+":"+name); err != nil {
				return c, err
			}
		}
	}
	for dir, files := range before {
		tests, err := changedTests(os.DirFS(r.dir), dir, files)
		if err != nil {
			return c, err
		}
		for name, u := range tests {
			c.tests[testevents.Name{Package: packageOf(dir), Test: name}] = u
		}
	}
	return c, nil
}
