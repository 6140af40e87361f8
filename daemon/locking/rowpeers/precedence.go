package rowpeers

import (
	"context"
	"slices"
	"sync"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

// precedences is the statements that go first at a table, because they kept losing its rows to other nodes. The zero value is ready.
type precedences struct {
	mu   sync.RWMutex
	list []api.Precedence // replaced, never changed
}

// Precede implements the service RowLocks.
func (p *Peers) Precede(ctx context.Context, r *mtmpb.PrecedeRequest) (*mtmpb.PrecedeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, api.MaxPrecedence)
	defer cancel()
	table := mtm.LockKey{Database: mtm.DatabaseID(r.GetDatabase()), Table: mtm.TableName{Schema: string(r.GetSchema()), Name: string(r.GetTable())}}
	others := &p.precedences
	others.mu.Lock()
	of := mtm.LockOwner{Node: mtm.NodeID(r.GetNode()), PID: r.GetPid()}
	others.list = append(slices.Clone(others.list), api.Precedence{Of: of, Table: table, Over: ctx.Done()})
	others.mu.Unlock()
	<-ctx.Done()
	others.mu.Lock()
	defer others.mu.Unlock()
	others.list = slices.DeleteFunc(slices.Clone(others.list), func(other api.Precedence) bool { return other.Over == ctx.Done() })
	return &mtmpb.PrecedeResponse{}, nil
}

// GoFirst implements api.RowPeers.
func (p *Peers) GoFirst(ctx context.Context, pid int32, at mtm.LockedRow) {
	by := mtm.LockOwner{Node: p.cfg.NodeID, PID: uint32(pid)}
	p.askOthers(ctx, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error { return conn.Precede(ctx, by, at.Key) }) // it ends with ctx
}

// Precedences implements api.RowPeers.
func (p *Peers) Precedences() []api.Precedence {
	p.precedences.mu.RLock()
	defer p.precedences.mu.RUnlock()
	return p.precedences.list
}
