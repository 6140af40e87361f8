package main

import (
	"context"
	"errors"
	"fmt"

	"mtm/testcluster/devcluster"
)

const idleDatabases = 9 // with the home

var databasesTarget = target{direction: atLeast, required: 0.8}

// databases compares sysbench in a database beside idle ones with the same in a cluster that has no other.
func (l *lab) databases(ctx context.Context) (_ []goal, err error) {
	several, err := l.start(ctx, "ten databases", devcluster.Options{Nodes: 3, NoProxy: true, AllDatabases: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, several.stop(ctx)) }()
	if err := several.moveBesideIdle(ctx); err != nil {
		return nil, err
	}
	busy, err := sysbenchOn(several, "")
	if err != nil {
		return nil, err
	}
	systems := []sysbenchSystem{busy}
	if !l.alone {
		baseline, err := l.sysbenchOnMtm(ctx)
		if err != nil {
			return nil, err
		}
		systems = append(systems, baseline)
	}
	heading := section("Several databases", fmt.Sprintf("sysbench in a database that is not the home, in runs of %d s. "+
		"Processor time is per commit, over all nodes.", l.turnSeconds(5)), "test | system | "+rateColumns+" | "+cpuColumns, 2)
	return l.compareWrites(ctx, systems, heading, "beside nine idle databases", databasesTarget)
}

// moveBesideIdle creates the databases, and sends the clients to the last one.
func (s *system) moveBesideIdle(ctx context.Context) error {
	for i := 1; i <= idleDatabases; i++ {
		s.database = fmt.Sprint("db", i)
		if err := execute(ctx, s.urls[0], "CREATE DATABASE "+s.database); err != nil {
			return err
		}
	}
	for i := range s.urls {
		s.urls[i], _ = s.cluster.In(s.database).URLs(i + 1)
	}
	return s.awaitAllNodes(ctx)
}
