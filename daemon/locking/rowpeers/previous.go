package rowpeers

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"mtm/admin"
	"mtm/internal/mtm"
)

// This file serves peers of the previous release. Such a peer takes no keys for rows while it has the key mtm.AllRows exclusively, and knows no
// marks. Beside one, this node keeps a share of that key, and each locking clause takes its keys at once.

const (
	askEvery   = 200 * time.Millisecond // how often the others are asked to share, until they do
	askLimit   = 5 * time.Second        // for the answer of another node
	nodeAsUser = 0                      // the process in whose name the node holds the key
)

type share struct {
	asking chan struct{} // has an element while a session asks for the share
	in     atomic.Uint64 // the generation in which the node got it. A node can lose its locks in the next
}

// Upgraded implements api.RowPeers.
func (p *Peers) Upgraded() bool { return p.cfg.Upgraded() }

// Join implements api.RowPeers.
func (p *Peers) Join(ctx context.Context) *mtm.Error {
	gen := p.generation().Num
	if p.Upgraded() || p.share.in.Load() == gen {
		return nil
	}
	select {
	case p.share.asking <- struct{}{}:
		defer func() { <-p.share.asking }()
	case <-ctx.Done():
		return &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement while it waits for row locks of another node", Err: ctx.Err()}
	}
	asking, stop := context.WithCancel(ctx)
	var askers sync.WaitGroup
	defer askers.Wait()
	defer stop()
	granted, e := p.cfg.Core.Locks().Acquire(ctx, nodeAsUser, mtm.AllRows, mtm.LockShare, true)
	if e == nil && !granted {
		askers.Go(func() { p.keepAsking(asking) })
		_, e = p.cfg.Core.Locks().Acquire(ctx, nodeAsUser, mtm.AllRows, mtm.LockShare, false)
	}
	if e == nil {
		p.share.in.Store(gen)
	}
	return e
}

// keepAsking asks the members of the moment: one that returns can take the key first when the next master hears all requests anew.
func (p *Peers) keepAsking(ctx context.Context) {
	for ctx.Err() == nil {
		p.askOthers(ctx, askLimit, func(ctx context.Context, conn *admin.Conn) error { return conn.ShareRows(ctx) })
		select {
		case <-ctx.Done():
		case <-time.After(askEvery):
		}
	}
}
