package admin

import (
	"context"
	"errors"
	"time"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/internal/process/retry"
)

// This file is how mtmd calls other nodes: one node (Dialer.Call, Ask), several at once (Each, Dialer.Broadcast), and for as long as
// a node stays a member (While).

// ErrNotRunning is the answer of a node that has no cluster, or has not started its state machine yet.
var ErrNotRunning = errors.New("this node is not part of a running cluster")

// ErrAbsent is the error of Present.
var ErrAbsent = errors.New("the node is not online")

// Present returns nil if node is a member that this one is connected to, as st shows it. st may be nil.
func Present(st *coordinator.Status, node mtm.NodeID) error {
	if st == nil || !st.Generation.Members.Has(node) || !st.Connected.Has(node) {
		return ErrAbsent
	}
	return nil
}

// Dialer prepares a connection to another node of the cluster. Only a caller that keeps the connection for many calls needs it directly.
type Dialer func(mtm.NodeID) (*Conn, error)

// NoLimit is the time limit of a call that only its context bounds.
const NoLimit time.Duration = 0

// Call connects to a node, runs call for at most limit, and closes the connection.
func (dial Dialer) Call(ctx context.Context, node mtm.NodeID, limit time.Duration, call func(context.Context, *Conn) error) error {
	if limit != NoLimit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	conn, err := dial(node)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return call(ctx, conn)
}

// Ask is Dialer.Call for a call that has an answer.
func Ask[T any](ctx context.Context, dial Dialer, node mtm.NodeID, limit time.Duration, ask func(context.Context, *Conn) (T, error)) (answer T, err error) {
	err = dial.Call(ctx, node, limit, func(ctx context.Context, conn *Conn) (err error) {
		answer, err = ask(ctx, conn)
		return err
	})
	return answer, err
}

// Each runs do for all nodes at once, waits for all of them, and returns the results in the order of the nodes' IDs.
func Each[T any](nodes mtm.NodeSet, do func(mtm.NodeID) T) []T {
	results := make([]T, nodes.Len())
	var calls contain.Group
	for i, node := range nodes.IDs() {
		calls.Start(func() { results[i] = do(node) })
	}
	calls.Join()
	return results
}

// Broadcast makes the same call to all nodes at once, and waits for all of them. It is for calls whose failure needs no report.
func (dial Dialer) Broadcast(ctx context.Context, nodes mtm.NodeSet, limit time.Duration, call func(context.Context, *Conn) error) {
	Each(nodes, func(node mtm.NodeID) error { return dial.Call(ctx, node, limit, call) })
}

// watchEvery is how often While checks its condition.
const watchEvery = 100 * time.Millisecond

// While returns a context that ends when check fails, with that error as its cause. It bounds a call that may take any time, but must not
// outlast the membership of the called node. The first check is made before While returns. The caller must call stop.
func While(ctx context.Context, check func() error) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	watch := func() {
		if err := check(); err != nil {
			cancel(err)
		}
	}
	watch()
	var watcher contain.Group
	watcher.Start(func() { _ = retry.Every(ctx, watchEvery, watch) })
	return ctx, func() { cancel(nil); watcher.Join() }
}

// CallWhile is Call without a time limit, for as long as check succeeds. If check ends the call, its error is returned.
func (dial Dialer) CallWhile(ctx context.Context, node mtm.NodeID, check func() error, call func(context.Context, *Conn) error) error {
	ctx, stop := While(ctx, check)
	defer stop()
	err := ctx.Err()
	if err == nil {
		err = dial.Call(ctx, node, NoLimit, call)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
