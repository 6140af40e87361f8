package solelock

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

// precedences is the statements that go first at a table, because they kept losing its rows to other nodes. The zero value is ready.
type precedences struct {
	own atomic.Int32 // how many of this node's do

	mu     sync.RWMutex
	others []api.Precedence // replaced, never changed
}

// Precede implements the service RowLocks.
func (l *Lease) Precede(ctx context.Context, r *mtmpb.PrecedeRequest) (*mtmpb.PrecedeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, api.MaxPrecedence)
	defer cancel()
	table := mtm.LockKey{Database: mtm.DatabaseID(r.GetDatabase()), Table: mtm.TableName{Schema: string(r.GetSchema()), Name: string(r.GetTable())}}
	p := &l.precedences
	p.mu.Lock()
	of := mtm.LockOwner{Node: mtm.NodeID(r.GetNode()), PID: r.GetPid()}
	p.others = append(slices.Clone(p.others), api.Precedence{Of: of, Table: table, Over: ctx.Done()})
	p.mu.Unlock()
	<-ctx.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.others = slices.DeleteFunc(slices.Clone(p.others), func(other api.Precedence) bool { return other.Over == ctx.Done() })
	return &mtmpb.PrecedeResponse{}, nil
}

// GoFirst implements api.SoleLocker.
func (l *Lease) GoFirst(ctx context.Context, pid int32, at mtm.LockedRow) {
	l.precedences.own.Add(1)
	defer l.precedences.own.Add(-1)
	by := mtm.LockOwner{Node: l.cfg.NodeID, PID: uint32(pid)}
	l.askOthers(ctx, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error { return conn.Precede(ctx, by, at.Key) }) // it ends with ctx
}

// Precedences implements api.SoleLocker.
func (l *Lease) Precedences() []api.Precedence {
	l.precedences.mu.RLock()
	defer l.precedences.mu.RUnlock()
	return l.precedences.others
}
