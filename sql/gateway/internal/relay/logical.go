package relay

import (
	"bufio"
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// This file carries the messages of a logical replication connection; logical_query.go decides what may run on it.

// Cluster holds the functions by which a logical replication connection consults its node. In an unreplicated database they are all nil.
type Cluster struct {
	// Read is called before each SQL query, and waits until this node has finished the acknowledged commits of other nodes. done is called after the
	// query, even if Read failed. See gateway.Readers.
	Read func(context.Context) (done func(), err error)
	// Lease is called before each message, to check that the node may still serve reads. It must be cheap. An error ends the session.
	Lease func(ctx context.Context, write bool) error
	// Feeds is called before a slot is created or streamed on this node, and may refuse that. It is also called after a slot was dropped.
	Feeds func(context.Context, statement.Replication) *mtm.Error
}

// walsender serves one logical replication connection. One goroutine reads the client, one reads PostgreSQL, and one runs the client's queries.
type walsender struct {
	login   *login.Login
	client  *Client
	cluster Cluster

	queries chan string
	answers chan answer // gets a summary of each query's result; closed when the goroutine that reads PostgreSQL ends
	last    answer
	hidden  atomic.Bool // the running query is the gateway's own, so the client must not see its results

	toBackend, toClient sync.Mutex // each is held while a whole message is written to that side
	out                 *bufio.Writer
}

// answer summarizes PostgreSQL's messages up to a ReadyForQuery.
type answer struct {
	ok       bool
	status   plan.Status
	value    string // the first column of the last row, for a query of the gateway's own
	settings plan.Settings
}

// Logical serves a logical replication connection until either side or ctx ends. client wraps l.Conn, so that a drain can end the session.
func Logical(ctx context.Context, l *login.Login, client *Client, cluster Cluster) {
	w := &walsender{
		login: l, client: client, cluster: cluster, queries: make(chan string), answers: make(chan answer, 1),
		last: answer{status: plan.Idle, settings: l.Settings}, out: bufio.NewWriterSize(client, reply.WriteAt),
	}
	var runner sync.WaitGroup
	defer runner.Wait()
	runner.Go(func() {
		for text := range w.queries {
			w.query(ctx, text)
			w.tell(wire.AppendReady(nil, byte(w.last.status)))
		}
	})
	both(ctx, l, func() error {
		defer close(w.queries)
		return w.end(w.readClient(ctx))
	}, func() error {
		defer close(w.answers)
		return w.end(w.readBackend(ctx))
	})
}

// end sends the client e as a FATAL error, and returns e. It does nothing if e is nil.
func (w *walsender) end(e *mtm.Error) error {
	if e == nil {
		return nil
	}
	w.tell(wire.AppendError(nil, 'E', "FATAL", e))
	return e
}

func (w *walsender) lease(ctx context.Context) *mtm.Error {
	if w.cluster.Lease == nil {
		return nil
	}
	return wire.AsError(w.cluster.Lease(ctx, false))
}

// readClient passes the client's queries to w.queries, and its COPY messages to PostgreSQL. It returns nil when the client has left.
func (w *walsender) readClient(ctx context.Context) *mtm.Error {
	for src := w.login.FromClient; ; {
		typ, size, err := src.Header()
		if err != nil || typ == 'X' {
			return nil
		}
		if size > statement.MaxText || strings.IndexByte("QdcfH", typ) < 0 {
			return wire.ProtocolError("a replication connection takes only simple queries, of up to 4 MiB")
		}
		msg, err := src.AppendTo(nil, size)
		if err != nil {
			return nil
		}
		if e := w.lease(ctx); e != nil {
			return e
		}
		switch {
		case !w.client.admit(msg):
		case typ == 'Q':
			text, _, _ := wire.Cut(msg[5:])
			w.queries <- string(text)
		default:
			w.send(msg)
		}
	}
}

// readBackend copies PostgreSQL's messages to the client, except ReadyForQuery and the results of the gateway's own queries. It returns nil when
// either connection has ended.
func (w *walsender) readBackend(ctx context.Context) *mtm.Error {
	defer w.tell(nil)
	src, now := w.login.FromBackend, answer{ok: true, settings: w.login.Settings}
	for {
		if src.Buffered() < 5 {
			w.tell(nil)
		}
		typ, size, err := src.Header()
		if err != nil || src.Fill(min(size, wire.ReadBuffer)) != nil {
			return nil
		}
		if e := w.lease(ctx); e != nil {
			return e
		}
		hidden := w.hidden.Load() && strings.IndexByte("TDC", typ) >= 0
		switch head := src.Peek()[:min(size, wire.ReadBuffer)]; {
		case typ == 'E':
			now.ok = false
		case typ == 'D' && hidden:
			now.value = wire.FirstColumn(head)
		case typ == 'S':
			name, rest, _ := wire.Cut(head[5:])
			value, _, _ := wire.Cut(rest)
			now.settings.Set(string(name), string(value))
		case typ == 'Z':
			now.status = plan.Status(head[5])
			w.answers <- now
			now.ok, now.value, hidden = true, "", true
		}
		if hidden && src.Discard(size) != nil || !hidden && w.pass(size) != nil {
			return nil
		}
	}
}

// pass copies PostgreSQL's next message to the client.
func (w *walsender) pass(size int) error {
	w.toClient.Lock()
	defer w.toClient.Unlock()
	for size > 0 {
		piece, err := w.login.FromBackend.Piece(size)
		if err == nil {
			_, err = w.out.Write(piece)
		}
		if err != nil {
			return err
		}
		size -= len(piece)
	}
	return nil
}

// tell sends the client all buffered output, followed by msg. It ignores errors, because the reading goroutines notice a failed connection.
func (w *walsender) tell(msg []byte) {
	w.toClient.Lock()
	defer w.toClient.Unlock()
	_, _ = w.out.Write(msg)
	_ = w.out.Flush()
}

func (w *walsender) send(msg []byte) {
	w.toBackend.Lock()
	defer w.toBackend.Unlock()
	_, _ = w.login.Backend.Write(msg)
}

// run has PostgreSQL run text for the client, and reports whether it has succeeded.
func (w *walsender) run(text string) bool {
	w.send(wire.AppendQuery(nil, text))
	a, open := <-w.answers
	if open {
		w.last = a
	}
	return a.ok
}

// ask runs a query of the gateway's own, and reports whether it has succeeded. The client sees only its errors and notices.
func (w *walsender) ask(text string) bool {
	w.hidden.Store(true)
	defer w.hidden.Store(false)
	return w.run(text)
}
