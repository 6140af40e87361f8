package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/testutil/releases"
	"mtm/testcluster/devcluster"
)

// This file has the release store one of each kind of thing. Rows are repetitive, so that the archive stays small.

const (
	mainDatabase  = "postgres"
	otherDatabase = "archive"
	itemsTable    = "CREATE TABLE items (id text PRIMARY KEY, body text)"
)

// databases lists the replicated ones.
func (m *maker) databases() []string {
	if m.release.AtLeast("0.3.0") {
		return []string{mainDatabase, otherDatabase}
	}
	return []string{mainDatabase}
}

func (m *maker) gateway(node int, database string) string {
	url, _ := m.cluster.In(database).URLs(node)
	return url
}

func (m *maker) direct(node int, database string) string {
	_, url := m.cluster.In(database).URLs(node)
	return url
}

// execute runs statements in one session, and returns a line with the first column of each row that they give.
func execute(ctx context.Context, url string, statements ...string) (lines string, err error) {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	for _, sql := range statements {
		results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
		if err != nil {
			return "", fmt.Errorf("%.200s: %w", sql, err)
		}
		for _, result := range results {
			for _, row := range result.Rows {
				lines += string(row[0]) + "\n"
			}
		}
	}
	return lines, nil
}

func (m *maker) write(ctx context.Context, node int, statements ...string) error {
	_, err := execute(ctx, m.gateway(node, mainDatabase), statements...)
	return err
}

// makeObjects has each node create a sequence of each mode, and draw from all. A table is named for its sequence's mode and creator.
func (m *maker) makeObjects(ctx context.Context) error {
	ddl := map[int][]string{1: {
		"CREATE TABLE keyless (a int)", "CREATE TABLE cache (a int)", "SELECT mtm.make_table_local('cache')",
		"CREATE SEQUENCE unused", "CREATE SEQUENCE pools", "ALTER SEQUENCE pools INCREMENT 50",
		"CREATE SEQUENCE down INCREMENT -2 MINVALUE -999 CYCLE",
	}}
	draws := []string{"INSERT INTO keyless VALUES (1)", "INSERT INTO cache VALUES (nextval('pools')), (nextval('down'))"}
	for _, node := range m.cluster.IDs() {
		for _, mode := range m.release.SequenceModes() {
			table := fmt.Sprintf("%s_%d", mode, node)
			ddl[node] = append(ddl[node], "SET mtm.sequence_mode = "+mode, "CREATE TABLE "+table+" (id serial)")
			if mode != "dense" { // which only a leader may use
				draws = append(draws, "INSERT INTO "+table+" SELECT FROM generate_series(1, 3)")
			}
		}
	}
	return errors.Join(
		m.write(ctx, 1, ddl[1]...), m.write(ctx, 2, ddl[2]...),
		m.write(ctx, 1, slices.Concat(draws, []string{itemsTable, "CREATE TABLE pending (a int PRIMARY KEY)"})...),
		m.write(ctx, 2, drawsOfNode2(draws)...),
		m.save(releases.ObjectsSQL, strings.Join(slices.Concat(ddl[1], ddl[2]), "\n")+"\n"))
}

// drawsOfNode2 leaves out the ascending sequence of node 1, which therefore keeps its head.
func drawsOfNode2(draws []string) []string {
	return slices.DeleteFunc(slices.Clone(draws), func(sql string) bool { return strings.Contains(sql, "ascending_1") })
}

// fillSegment writes more than a segment of the journal holds, which then gets a summary.
func (m *maker) fillSegment(ctx context.Context) error {
	var inserts []string
	for i := range 90 {
		inserts = append(inserts, fmt.Sprintf("INSERT INTO items VALUES ('wide %d', repeat('x', 200000))", i))
	}
	return m.write(ctx, 1, inserts...)
}

// writeItems leaves groups of both origins, a spill file, and what the release has of large objects and other databases.
func (m *maker) writeItems(ctx context.Context) error {
	const clients = 8
	var running sync.WaitGroup
	failures := make([]error, clients)
	for client := range clients {
		running.Go(func() {
			var inserts []string
			for i := range 10 {
				inserts = append(inserts, fmt.Sprintf("INSERT INTO items VALUES ('small %d %d', 'é')", client, i))
			}
			failures[client] = m.write(ctx, 1+client%2, inserts...)
		})
	}
	running.Wait()
	err := errors.Join(errors.Join(failures...), m.write(ctx, 2,
		"BEGIN", "INSERT INTO items SELECT 'spilled ' || i, repeat('y', 100000) FROM generate_series(1, 30) i",
		"SAVEPOINT s", "INSERT INTO items VALUES ('rolled back', '')", "ROLLBACK TO s", "COMMIT"))
	if err != nil || !slices.Contains(m.databases(), otherDatabase) {
		return err
	}
	err = m.write(ctx, 1, "SELECT lo_from_bytea(7, 'a large object')", "CREATE DATABASE "+otherDatabase)
	if err == nil {
		err = m.mtmctl(ctx, "databases", "add", otherDatabase, "--dev", m.cluster.Dir())
	}
	if err == nil {
		_, err = execute(ctx, m.gateway(1, otherDatabase), itemsTable, "INSERT INTO items VALUES ('archived', 'z')")
	}
	return err
}

// catchUp has node 1 recover a transaction that it has missed.
func (m *maker) catchUp(ctx context.Context) error {
	if err := m.outlive(ctx, 2, 1); err != nil {
		return err
	}
	if err := errors.Join(m.write(ctx, 2, "INSERT INTO items VALUES ('missed', 'm')"), m.cluster.StartNode(ctx, 1, devcluster.Mtmd)); err != nil {
		return err
	}
	return m.cluster.WaitFor(ctx, "both nodes online", func(s devcluster.Status) bool { return s.Status == "online" && len(s.GenMembersOnline) == 2 }, 1, 2)
}

// outlive kills the mtmd of one node, and waits until the referee has let the other go on alone.
func (m *maker) outlive(ctx context.Context, survivor, killed int) error {
	if err := m.awaitReferee(ctx, "idle"); err != nil {
		return err
	}
	if err := m.cluster.Kill(ctx, killed, devcluster.Mtmd); err != nil {
		return err
	}
	return m.cluster.WaitFor(ctx, "one node online", func(s devcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 1 }, survivor)
}

func (m *maker) awaitReferee(ctx context.Context, status string) error {
	return await(ctx, "the referee to be "+status, func() bool {
		s, err := m.cluster.RefereeStatus(ctx)
		return err == nil && s.Status == status
	})
}

func await(ctx context.Context, what string, done func() bool) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		}
	}
	return nil
}

// leaveUnfinished leaves a client's prepared transaction, the referee's grant to node 1, and an incident there.
func (m *maker) leaveUnfinished(ctx context.Context) error {
	if err := m.write(ctx, 1, "BEGIN", "INSERT INTO pending VALUES (1)", "PREPARE TRANSACTION 'left prepared'"); err != nil {
		return err
	}
	if err := m.outlive(ctx, 1, 2); err != nil || m.release.Events == 0 {
		return err
	}
	if _, err := execute(ctx, m.direct(1, mainDatabase), "SET default_transaction_read_only = off", "INSERT INTO keyless VALUES (2)"); err != nil {
		return err
	}
	return await(ctx, "the incident", func() bool {
		events, _ := os.ReadFile(filepath.Join(m.dataDir("node1"), "events.jsonl"))
		_, err := os.Stat(filepath.Join(m.dataDir("node1"), "incidents.json"))
		return err == nil && strings.Contains(string(events), `"incident"`)
	})
}
