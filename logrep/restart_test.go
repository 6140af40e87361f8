package logrep_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/apply"
	"mtm/logrep/internal/pgtest"
)

func TestPostgresRestarts(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int)")
	p.Commit("INSERT INTO t VALUES (1, 1)")
	c := p.Prepare("INSERT INTO t VALUES (2, 2)")
	require.Nil(t, p.Apply(c))
	for _, n := range []*pgtest.Node{p.A, p.B} {
		require.NoError(t, n.Conn.Close(context.Background()))
		n.PG.Stop()
	}
	p.FinishA.Finish(c.GID, true)
	p.FinishB.Finish(c.GID, true)
	for _, n := range []*pgtest.Node{p.A, p.B} {
		require.NoError(t, n.PG.Start())
		n.Conn = n.Session()
	}
	pgtest.Wait(t, p.Sink.Finishes, "Finished")
	pgtest.Wait(t, p.Sink.Finishes, "Finished")
	p.capture.Ack(c.LSN)
	p.Commit("INSERT INTO t VALUES (3, 3)")
	require.Equal(t, 3, p.Same("t"))
}

// cutter is a proxy to PostgreSQL that cuts the first connection on which PREPARE TRANSACTION passes.
type cutter struct {
	net.Listener
	server  string
	forward bool // PostgreSQL still gets it

	mu  sync.Mutex
	cut int
}

func newCutter(t *testing.T, server string, forward bool) *cutter {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	c := &cutter{Listener: l, server: server, forward: forward}
	var conns sync.WaitGroup
	conns.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			conns.Go(func() { c.serve(client) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		conns.Wait()
	})
	return c
}

func (c *cutter) serve(client net.Conn) {
	server, err := net.Dial("tcp", c.server)
	if err != nil {
		_ = client.Close()
		return
	}
	var down sync.WaitGroup
	down.Go(func() {
		_, _ = io.Copy(client, server)
		_ = client.Close()
	})
	buf := make([]byte, 1<<20)
	for {
		n, err := client.Read(buf)
		if bytes.Contains(buf[:n], []byte("PREPARE TRANSACTION")) && c.first() {
			_ = client.Close()
			if c.forward {
				_, _ = server.Write(buf[:n])
			}
			break
		}
		if n > 0 {
			_, _ = server.Write(buf[:n])
		}
		if err != nil {
			break
		}
	}
	if tcp := server.(*net.TCPConn); c.forward {
		_ = tcp.CloseWrite() // PostgreSQL finishes what it has
	} else {
		_ = tcp.Close()
	}
	down.Wait()
	_ = server.Close()
}

func (c *cutter) first() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut++
	return c.cut == 1
}

func TestConnectionLostAroundPrepare(t *testing.T) {
	for _, forward := range []bool{true, false} {
		t.Run(fmt.Sprintf("forward=%t", forward), func(t *testing.T) {
			p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int)")
			c := p.Prepare("INSERT INTO t VALUES (1, 1)")
			proxy := newCutter(t, fmt.Sprintf("127.0.0.1:%d", p.B.PG.Port), forward)
			cfg := p.B.Cfg
			cfg.DSN = strings.Replace(cfg.DSN, fmt.Sprintf("port=%d", p.B.PG.Port), fmt.Sprintf("port=%d", proxy.Addr().(*net.TCPAddr).Port), 1)
			sink := pgtest.NewSink()
			applier := apply.NewApplier(cfg, sink)
			p.Run(applier.Run)
			applier.Apply(c.GID, 0, c.Payload)
			require.Equal(t, pgtest.Applied{GID: c.GID}, pgtest.Wait(t, sink.Applies, "Applied"))
			require.Equal(t, []string{"|" + c.GID.String()}, p.B.Rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))
			p.Finish(c.GID, true)
			require.Equal(t, 1, p.Same("t"))
			require.Equal(t, 1, sink.Seen[c.GID])
		})
	}
}

// TestFinisherHasSessions: it does not wait for work to connect, or to find that its sessions are gone.
func TestFinisherHasSessions(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	sessions := func() []string {
		return p.A.Rows("SELECT pid FROM pg_stat_activity WHERE application_name = 'mtm_finish' AND datname = current_database()")
	}
	all := func() bool { return len(sessions()) == p.A.Cfg.WithDefaults().FinishConns }
	pgtest.Until(t, "all are there", all)
	p.A.Exec("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'mtm_finish' AND datname = current_database()")
	require.Empty(t, sessions())
	p.FinishA.Check()
	pgtest.Until(t, "they are there again", all)
}
