package devcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/jackc/pgx/v5"

	"mtm/admin/lifecycle"
	"mtm/internal/pg/xidskip"
	"mtm/sql/schema"
)

// This file gives a cluster a history (Options.Aged): new servers are alike in ways that those in use are not.

// agedSettings are those of all sessions. A time that is printed with them does not read back the same: PST is also California's.
var agedSettings = []string{"timezone=Asia/Manila", "datestyle=SQL, DMY"}

// agedXID is in a later epoch, and negative as an int32.
const agedXID = 1<<32 + 3<<30

// agedTables have columns whose numbers and order are not what a dump of them gives.
const agedTables = `CREATE SCHEMA aged;
	CREATE TABLE aged.parent (id int PRIMARY KEY, dropped text, kept text);
	CREATE TABLE aged.child (own text, PRIMARY KEY (id)) INHERITS (aged.parent);
	INSERT INTO aged.parent VALUES (1, 'dropped', 'kept');
	INSERT INTO aged.child VALUES (2, 'dropped', 'kept', 'own');
	ALTER TABLE aged.parent DROP dropped, ADD added text DEFAULT 'added'`

// history is what a server has been through before it becomes a node. Zero fields are as initdb leaves them.
type history struct {
	nextOID   uint32
	nextXID   uint64
	recovered bool // it is on timeline 2
}

// endsWithCopy reports whether the last node joins as a copy of the first.
func (o Options) endsWithCopy() bool {
	return o.Aged && o.Nodes > 1 && !o.PostgresOnly && !o.NoInit && !o.Referee
}

func (o Options) historyOf(id int) (h history) {
	if !o.Aged {
		return h
	}
	h.nextOID, h.recovered = uint32(id)*100_000, id == min(2, o.Nodes)
	if id == 1 || id == o.Nodes && o.endsWithCopy() || o.Route == schema.RouteLeader { // copies and leaders share an epoch
		h.nextXID = agedXID
	}
	return h
}

// age puts the new server in dir through h.
func (n *node) age(ctx context.Context, dir string, h history, cred *syscall.Credential) error {
	if h == (history{}) {
		return nil
	}
	run := func(program string, args ...string) error {
		return command{path: filepath.Join(n.PgBin, program), cred: cred, args: args}.run(ctx)
	}
	if err := (xidskip.Server{Data: dir, Bin: n.PgBin}).To(ctx, h.nextXID); err != nil {
		return err
	}
	if err := run("pg_resetwal", "--next-oid", strconv.Itoa(int(h.nextOID)), "-D", dir); err != nil || !h.recovered {
		return err
	}
	start := []string{"--single", "-F", "-D", dir, "-c", "restore_command=false", "-c", "hot_standby=off", "template1"}
	if err := run("postgres", start...); err != nil { // recovery refuses the wal_level that pg_resetwal records
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "recovery.signal"), nil, 0o644); err != nil {
		return err
	}
	return run("postgres", start...)
}

// initWithCopy makes a cluster of all nodes but the last, gives it agedTables, and adds the last.
func (c *Cluster) initWithCopy(ctx context.Context) error {
	nodes, done, err := c.AdminNodes()
	if err != nil {
		return err
	}
	defer done()
	last := len(nodes) - 1
	if err := c.initOf(ctx, nodes[:last]); err != nil {
		return err
	}
	if err := c.WaitStatus(ctx, "online", c.IDs()[:last]...); err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, c.url(c.st.Nodes[0])+"?sslmode=disable")
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, agedTables)
	if _ = conn.Close(ctx); err != nil {
		return fmt.Errorf("create the tables of schema aged: %w", err)
	}
	c.opts.Progress("copying node 1 to node %d", nodes[last].ID)
	return c.st.Nodes[last].explain(lifecycle.Add(ctx, nodes[last], nodes[:last], lifecycle.AddOptions{Cluster: c.st.Name, Donor: 1}))
}

// skipXIDs lets the stopped server of n start at the transaction IDs of the running ones, if those are far ahead.
func (c *Cluster) skipXIDs(ctx context.Context, n *node) error {
	var target uint64
	for _, other := range c.st.Nodes {
		if other.Postgres.Alive() {
			target = max(target, other.nextXID(ctx))
		}
	}
	server := xidskip.Server{Data: n.PgData, Bin: n.PgBin}
	if next, err := server.Check(ctx, target); err != nil || !xidskip.IsFar(next, target) {
		return err
	}
	return server.To(ctx, target)
}

// nextXID is 0 if the server does not answer: it may be frozen on purpose.
func (n *node) nextXID(ctx context.Context) (next uint64) {
	ctx, cancel := context.WithTimeout(ctx, pgAskWait)
	defer cancel()
	if conn, err := pgx.Connect(ctx, n.pgURL("postgres")); err == nil {
		_ = conn.QueryRow(ctx, xidskip.NextSQL).Scan(&next)
		_ = conn.Close(ctx)
	}
	return next
}
