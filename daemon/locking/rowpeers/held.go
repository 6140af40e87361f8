package rowpeers

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// heldLimit bounds the wait for what another node holds.
const heldLimit = time.Second

// HeldRows implements the service RowLocks.
func (p *Peers) HeldRows(ctx context.Context, r *mtmpb.HeldRowsRequest) (*mtmpb.HeldRowsResponse, error) {
	if !mtm.LockMode(r.GetMode()).Valid() {
		return nil, status.Errorf(codes.InvalidArgument, "unknown lock mode %d", r.GetMode())
	}
	state, err := p.cfg.Core.LockState(ctx)
	if err != nil {
		return nil, err
	}
	table, answer := mtm.TableName{Schema: string(r.GetSchema()), Name: string(r.GetTable())}, &mtmpb.HeldRowsResponse{}
	for _, c := range state.Claims {
		if c.Granted && c.Key.Row != 0 && c.Key.Table == table && uint64(c.Key.Database) == r.GetDatabase() && c.Mode.Conflicts(mtm.LockMode(r.GetMode())) {
			answer.Rows = append(answer.Rows, uint64(c.Key.Row))
		}
	}
	return answer, nil
}

// HeldElsewhere implements api.RowPeers.
func (p *Peers) HeldElsewhere(ctx context.Context, like mtm.LockedRow) []mtm.RowID {
	ctx, cancel := context.WithTimeout(ctx, engine.CallLimit(p.cfg.Core.Status(), heldLimit))
	defer cancel()
	var mu sync.Mutex
	var all []mtm.RowID
	p.askOthers(ctx, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error {
		rows, err := conn.HeldRows(ctx, like) // after an error, the statement still finds the rows, one by one
		mu.Lock()
		defer mu.Unlock()
		all = append(all, rows...)
		return err
	})
	return all
}
