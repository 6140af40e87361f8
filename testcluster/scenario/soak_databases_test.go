package scenario

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// passing is a workload that creates a database, writes to it and drops it, again and again, each step through another node.
type passing struct {
	c       *testcluster.Cluster
	stop    atomic.Bool
	running sync.WaitGroup

	// Of its goroutine, while that runs.
	lives   int
	dropped int
	known   map[string]presence
	wrong   []string
}

// presence is what the answers so far say of a database.
type presence uint8

const (
	absent presence = iota
	doubtful
	present
	written // it has its table
)

func newPassing(c *testcluster.Cluster) *passing { return &passing{c: c, known: map[string]presence{}} }

func (p *passing) start(t testing.TB) {
	p.stop.Store(false)
	p.running.Go(func() {
		for !p.stop.Load() {
			p.live()
		}
	})
	t.Cleanup(p.finish)
}

func (p *passing) finish() {
	p.stop.Store(true)
	p.running.Wait()
}

// exec runs a statement on the first node from turn on that lets it in. It is refused if the workload ends first.
func (p *passing) exec(database string, turn int, sql string) fate {
	for nodes := p.c.In(database).Nodes(); !p.stop.Load(); turn++ {
		s := session{url: nodes[turn%len(nodes)].URL(), app: "passing"}
		if !s.open() {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), txLimit)
		_, err := s.conn.Exec(ctx, sql)
		cancel()
		s.after(err)
		s.close()
		switch sqlState(err) {
		case "3D000", "42P04", "42P07":
			p.wrong = append(p.wrong, fmt.Sprintf("%s: %v", sql, err))
		case "55006":
			return nowhere
		}
		return fateOf(err, false)
	}
	return nowhere
}

func (p *passing) live() {
	p.lives++
	name := fmt.Sprint("passing_", p.lives)
	switch p.exec("", p.lives, "CREATE DATABASE "+name) {
	case nowhere:
		return
	case unknown:
		p.known[name] = doubtful
		return
	case committed:
		p.known[name] = present
	}
	if p.exec(name, p.lives+1, "CREATE TABLE t AS SELECT 1 AS one") == committed {
		p.known[name] = written
	}
	switch p.exec("", p.lives+2, "DROP DATABASE "+name+" WITH (FORCE)") {
	case committed:
		p.dropped++
		delete(p.known, name)
	case unknown:
		p.known[name] = doubtful
	case nowhere:
	}
}

// check needs one whole life without faults. Then it compares the nodes with each other and with the answers, and drops what is left.
func (p *passing) check(t testing.TB, c *testcluster.Cluster) {
	p.stop.Store(false)
	limit, before := time.AfterFunc(2*patience, func() { p.stop.Store(true) }), p.dropped
	defer limit.Stop()
	for p.dropped == before && !p.stop.Load() {
		p.live()
	}
	require.Greater(t, p.dropped, before, logs(c))
	require.Empty(t, p.wrong)
	home := c.Node(1).Connect()
	left := one[[]string](t, home, "SELECT ARRAY(SELECT datname::text FROM pg_database WHERE datname ~ '^passing_' ORDER BY datname)")
	awaitDatabases(t, c, strings.Join(left, " "))
	for name, state := range p.known {
		if state != doubtful {
			require.Contains(t, left, name, "S2: its creation was acknowledged")
		}
	}
	for _, name := range left {
		require.NotEqual(t, absent, p.known[name], "%s was refused or dropped, and is there", name)
		if p.known[name] == written {
			requireOnAll(t, c.In(name), "1", "SELECT one::text FROM t")
		}
		c.In(name).RequireEqual()
		execSQL(t, home, "DROP DATABASE "+pgx.Identifier{name}.Sanitize()+" WITH (FORCE)")
	}
	clear(p.known)
	t.Logf("databases: %d tried, %d created and dropped", p.lives, p.dropped)
}
