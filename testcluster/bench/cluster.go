package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"mtm/testcluster/devcluster"
)

// system is a running cluster of mtm, or one stock PostgreSQL.
type system struct {
	processes
	title      string
	cluster    *devcluster.Cluster
	urls       []string // where clients go, by node
	pages      []string // the HTTP address of each mtmd
	database   string   // of urls; empty: the home
	generation uint64   // see awaitAllNodes
	disturbed  error    // what checkGeneration found before a freeze
	elections  bool     // see choices
	hasRole    bool     // ordinaryRole has made it
}

// stop ends a system, if there is one, and deletes its files. It fails if the nodes differ or one was excluded: the figures would mean nothing.
func (s *system) stop(ctx context.Context) (err error) {
	if s == nil {
		return nil
	}
	if len(s.daemons) > 0 && ctx.Err() == nil {
		err = errors.Join(s.disturbed, s.checkGeneration(ctx), s.cluster.In(s.database).WaitEqual(ctx, 30*time.Second, s.cluster.IDs()...))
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

// whileFrozen runs f while no mtmd gets any processor time, and returns when all nodes are members again.
func (s *system) whileFrozen(ctx context.Context, f func() error) (err error) {
	s.disturbed = errors.Join(s.disturbed, s.checkGeneration(ctx))
	ids := s.cluster.IDs()
	for _, id := range ids {
		err = errors.Join(err, s.cluster.Freeze(ctx, id, devcluster.Mtmd))
	}
	if err == nil {
		err = f()
	}
	for _, id := range ids {
		err = errors.Join(err, s.cluster.Thaw(context.WithoutCancel(ctx), id, devcluster.Mtmd))
	}
	if err != nil {
		return err
	}
	return s.awaitCommits(ctx)
}

// awaitCommits is awaitAllNodes for a cluster that has just started or thawed. All its nodes may say that they are online while an election
// is under way. Commits fail or wait until that election is over.
func (s *system) awaitCommits(ctx context.Context) error {
	for deadline := time.Now().Add(serverWait); ; time.Sleep(100 * time.Millisecond) {
		err := s.settle(ctx)
		if err == nil {
			return s.awaitAllNodes(ctx)
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("commit on each node: %w", err)
		}
	}
}

// awaitAllNodes waits for a generation in which all nodes are online, and notes it.
func (s *system) awaitAllNodes(ctx context.Context) error {
	if err := s.cluster.WaitStatus(ctx, "online", s.cluster.IDs()...); err != nil {
		return err
	}
	st, err := s.cluster.Status(ctx, 1)
	s.generation = st.GenNum
	return err
}

// checkGeneration fails if there was an election since awaitAllNodes: a cluster that has excluded a node commits with less work.
func (s *system) checkGeneration(ctx context.Context) error {
	st, err := s.cluster.Status(ctx, 1)
	if err == nil && st.GenNum != s.generation && !s.elections {
		return fmt.Errorf("%s went from generation %d to %d, so some runs may have lacked a node: measure again, on a quieter machine", s.title, s.generation, st.GenNum)
	}
	return err
}

const ordinaryUser = "app"

// ordinaryRole makes ordinaryUser as docs/install.md does, unless it exists, and gives its URL on node 1.
func (s *system) ordinaryRole(ctx context.Context) (string, error) {
	if !s.hasRole {
		if err := execute(ctx, s.urls[0], "CREATE ROLE "+ordinaryUser+" LOGIN", "GRANT CREATE ON SCHEMA public TO "+ordinaryUser); err != nil {
			return "", err
		}
		s.hasRole = true
	}
	return s.ordinaryURL(0)
}

// ordinaryURL is urls[node] for ordinaryUser.
func (s *system) ordinaryURL(node int) (string, error) {
	u, err := url.Parse(s.urls[node])
	if err != nil {
		return "", err
	}
	u.User = url.User(ordinaryUser)
	return u.String(), nil
}
