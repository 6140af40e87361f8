package solelock

import (
	"context"
	"sync"
	"sync/atomic"

	"mtm"
	"mtm/cmd/internal/admin"
	"mtm/proto/mtmpb"
)

// precedences is the statements that go first at a table, because they kept losing its rows to other nodes. The zero value is ready.
type precedences struct {
	own atomic.Int32 // how many of this node's do

	mu     sync.RWMutex
	others map[<-chan struct{}]mtm.LockKey // by the channel that is closed at their end
}

// Precede implements the service RowLocks.
func (l *Lease) Precede(ctx context.Context, r *mtmpb.PrecedeRequest) (*mtmpb.PrecedeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, mtm.MaxPrecedence)
	defer cancel()
	table := mtm.LockKey{Database: mtm.DatabaseID(r.GetDatabase()), Table: mtm.TableName{Schema: string(r.GetSchema()), Name: string(r.GetTable())}}
	p := &l.precedences
	p.mu.Lock()
	if p.others == nil {
		p.others = map[<-chan struct{}]mtm.LockKey{}
	}
	p.others[ctx.Done()] = table
	p.mu.Unlock()
	<-ctx.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.others, ctx.Done())
	return &mtmpb.PrecedeResponse{}, nil
}

// GoFirst implements gateway.SoleLocker.
func (l *Lease) GoFirst(ctx context.Context, at mtm.LockedRow) {
	l.precedences.own.Add(1)
	defer l.precedences.own.Add(-1)
	l.askOthers(ctx, func(ctx context.Context, conn *admin.Conn) { _ = conn.Precede(ctx, at.Key) }) // it ends with ctx
}

// Preceded implements gateway.SoleLocker.
func (l *Lease) Preceded(rows []mtm.LockedRow) (over <-chan struct{}) {
	p := &l.precedences
	p.mu.RLock()
	defer p.mu.RUnlock()
	for over, table := range p.others {
		for _, row := range rows {
			if row.Key.Table == table.Table && row.Key.Database == table.Database {
				return over
			}
		}
	}
	return nil
}
