package repair

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"mtm"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/majority"
	"mtm/internal/cluster/overview"
	"mtm/internal/node/events"
	"mtm/logrep"
	"mtm/logrep/rowsync"
	"mtm/proto/mtmpb"
)

// damageService implements the gRPC service Damage.
type damageService struct {
	mtmpb.UnimplementedDamageServer
	svc *Service
}

func (d damageService) RepairByVote(req *mtmpb.RepairByVoteRequest, out grpc.ServerStreamingServer[mtmpb.RowTally]) error {
	done, tally, err := d.svc.repairByVote(out.Context(), req, func(c rowsync.Counts) {
		_ = out.Send(&mtmpb.RowTally{Done: encodeCounts(c)}) // a caller that is gone ends the context
	})
	if !req.GetDryRun() && done != (rowsync.Counts{}) {
		d.svc.cfg.Log.Info("repaired rows", events.Key, overview.EventRepair, "table", req.GetTable(), "source", "majority",
			"inserted", done.Inserted, "updated", done.Updated, "deleted", done.Deleted)
	}
	if errors.Is(err, rowsync.ErrMaterialized) {
		tally, err = &mtmpb.RowTally{Materialized: true}, nil
	}
	tally = cmp.Or(tally, &mtmpb.RowTally{})
	tally.Done = encodeCounts(done)
	if sendErr := out.Send(tally); err == nil {
		return sendErr
	}
	return admin.Refusal(err)
}

// repairByVote has the members of the present generation vote. The tally is that of the last comparison; nil if that found no difference.
func (svc *Service) repairByVote(ctx context.Context, req *mtmpb.RepairByVoteRequest, progress func(rowsync.Counts)) (rowsync.Counts, *mtmpb.RowTally, error) {
	status := svc.cfg.Core.Status()
	if err := svc.bothOnline(svc.cfg.NodeID); err != nil || status == nil {
		return rowsync.Counts{}, nil, cmp.Or(err, admin.ErrNotRunning)
	}
	release, err := svc.takeTurn(ctx)
	if err != nil {
		return rowsync.Counts{}, nil, err
	}
	defer release()
	peers := status.Generation.Members.Without(svc.cfg.NodeID).IDs()
	ctx, stop := admin.While(ctx, func() (err error) {
		for _, id := range peers {
			err = cmp.Or(err, svc.bothOnline(id))
		}
		return err
	})
	defer stop()
	conns := map[mtm.NodeID]*admin.Conn{}
	for _, id := range peers {
		if conns[id], err = svc.cfg.Dial(id); err != nil {
			return rowsync.Counts{}, nil, err
		}
		defer func() { _ = conns[id].Close() }()
	}
	node, last := logrep.NewRowSync(svc.cfg.Logrep()), &ballot{}
	r := majority.Rule{
		Configured: status.Generation.Configured, Damaged: mtm.NodeSet(req.GetDamaged()), Doubted: mtm.NodeSet(req.GetDoubted()),
		Straying: mtm.NodeSet(req.GetStraying()), Trusted: mtm.NodeID(req.GetTrusted()),
	}
	job := rowsync.Job{Table: req.GetTable(), Progress: progress}
	replaced := &replacedRows{dataDir: svc.cfg.DataDir}
	defer replaced.close(svc.cfg.Log, job.Table)
	job.Open = func(ctx context.Context) (_ rowsync.Source, err error) {
		if last, err = svc.openBallot(ctx, node, job.Table, conns); err != nil {
			return nil, err
		}
		if last.rule = r; req.GetDryRun() {
			return onlyAligned{last}, nil
		}
		if !r.Damaged.Has(svc.cfg.NodeID) {
			last.keep = replaced.add
		}
		return last, nil
	}
	done, err := node.Repair(ctx, job)
	if req.GetDryRun() && last != nil {
		defer last.Close()
		if errors.Is(err, errAligned) {
			err = last.countOnly(ctx)
		}
	}
	if err != nil {
		return done, nil, errors.Join(err, context.Cause(ctx))
	}
	return done, last.tally, nil
}

// openBallot opens a table on this node and on the others.
func (svc *Service) openBallot(ctx context.Context, node *rowsync.Node, table string, others map[mtm.NodeID]*admin.Conn) (*ballot, error) {
	own, err := node.Salvaging().Open(ctx, table)
	if err != nil {
		return nil, err
	}
	b := &ballot{voters: []*voter{{Source: ownTable{own}, id: svc.cfg.NodeID}}}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		theirs, err := openRemote(ctx, others[id].Repair(), id, svc.cfg.Core, table, true)
		if err != nil {
			b.Close()
			return nil, err
		}
		b.voters = append(b.voters, &voter{Source: theirs, id: id})
	}
	return b, nil
}

// onlyAligned ends a repair as soon as the snapshots of its ballot are taken, and leaves them open. So a node can count the votes on a table that
// it cannot read.
type onlyAligned struct{ *ballot }

var errAligned = errors.New("the snapshots are taken")

func (o onlyAligned) Align(ctx context.Context) (string, error) {
	_, err := o.ballot.Align(ctx)
	return "", cmp.Or(err, errAligned)
}

func (onlyAligned) Close() {}

func encodeCounts(c rowsync.Counts) *mtmpb.RepairedRows {
	return &mtmpb.RepairedRows{Inserted: c.Inserted, Updated: c.Updated, Deleted: c.Deleted}
}
