package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/admin/majority"
	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/internal/mtm"
	"mtm/logrep/rowsync"
	"mtm/proto/mtmpb"
)

// damageService implements the gRPC service Damage.
type damageService struct {
	mtmpb.UnimplementedDamageServer
	svc *Service
}

func (d damageService) RepairByVote(req *mtmpb.RepairByVoteRequest, out grpc.ServerStreamingServer[mtmpb.RowTally]) error {
	v := admin.Vote{Table: req.GetTable(), DryRun: req.GetDryRun(), Rule: majority.Rule{
		Damaged: mtm.NodeSet(req.GetDamaged()), Doubted: mtm.NodeSet(req.GetDoubted()), Straying: mtm.NodeSet(req.GetStraying()), Trusted: mtm.NodeID(req.GetTrusted()),
	}}
	tally, err := d.svc.vote(out.Context(), v, func(done *mtmpb.RepairedRows) error { return out.Send(&mtmpb.RowTally{Done: done}) })
	if errors.Is(err, rowsync.ErrMaterialized) {
		tally.Materialized, err = true, nil
	}
	return refusalOr(err, out.Send(tally))
}

// RepairTable implements the service Repair, as a vote that the source wins.
func (svc *Service) RepairTable(req *mtmpb.RepairTableRequest, out grpc.ServerStreamingServer[mtmpb.RepairedRows]) error {
	v := admin.Vote{Table: req.GetTable(), DryRun: req.GetDryRun(), Rule: majority.Rule{Winner: mtm.NodeID(req.GetSource())}}
	if !v.Winner.Valid() || v.Winner == svc.cfg.NodeID {
		return admin.Refusal(fmt.Errorf("the source is node %d: it must be another node of the cluster", req.GetSource()))
	}
	if svc.cfg.Incidents.showDamageIn(svc.cfg.Logrep().Database, v.Table) {
		v.Damaged = mtm.Nodes(svc.cfg.NodeID)
	}
	tally, err := svc.vote(out.Context(), v, out.Send)
	if v.DryRun {
		tally.Done = cmp.Or(tally.GetOutvoted()[uint32(svc.cfg.NodeID)], tally.GetDone())
	}
	return refusalOr(err, out.Send(tally.GetDone()))
}

// refusalOr ends a call that has sent its last message.
func refusalOr(failure, sendErr error) error {
	if failure != nil {
		return admin.Refusal(failure)
	}
	return sendErr
}

// vote repairs a table on this node, and logs that. The tally has what was done, also with an error. Its votes are those of the last comparison.
func (svc *Service) vote(ctx context.Context, v admin.Vote, progress func(*mtmpb.RepairedRows) error) (*mtmpb.RowTally, error) {
	done, tally, err := svc.voteWithPeers(ctx, v, func(c rowsync.Counts) {
		_ = progress(encodeCounts(c)) // a caller that is gone ends the context
	})
	if done != (rowsync.Counts{}) {
		source := slog.String("source", "majority")
		if v.Winner != 0 {
			source = slog.Int("source", int(v.Winner))
		}
		svc.cfg.Log.Info("repaired rows", events.Key, overview.EventRepair, "table", v.Table, source,
			"inserted", done.Inserted, "updated", done.Updated, "deleted", done.Deleted)
	}
	tally = cmp.Or(tally, &mtmpb.RowTally{})
	tally.Done = encodeCounts(done)
	return tally, err
}

// voteWithPeers has the members of the present generation vote, or only this node and a fixed winner. The tally is nil if they do not differ.
func (svc *Service) voteWithPeers(ctx context.Context, v admin.Vote, progress func(rowsync.Counts)) (rowsync.Counts, *mtmpb.RowTally, error) {
	status := svc.cfg.Core.Status()
	if err := svc.bothOnline(cmp.Or(v.Winner, svc.cfg.NodeID)); err != nil || status == nil {
		return rowsync.Counts{}, nil, cmp.Or(err, admin.ErrNotRunning)
	}
	release, err := svc.takeTurn(ctx)
	if err != nil {
		return rowsync.Counts{}, nil, err
	}
	defer release()
	peers := status.Generation.Members.Without(svc.cfg.NodeID).IDs()
	if v.Configured = status.Generation.Configured; v.Winner != 0 {
		peers = []mtm.NodeID{v.Winner}
	}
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
	node, last := rowsync.New(svc.cfg.Logrep()), &ballot{}
	job := rowsync.Job{Table: v.Table, Progress: progress}
	replaced := &replacedRows{dataDir: svc.cfg.DataDir}
	defer replaced.close(svc.cfg.Log, job.Table)
	job.Open = func(ctx context.Context) (_ rowsync.Source, err error) {
		if last, err = svc.openBallot(ctx, node, v, conns); err != nil {
			return nil, err
		}
		if v.DryRun {
			return onlyAligned{last}, nil
		}
		if !v.Damaged.Has(svc.cfg.NodeID) {
			last.keep = replaced.add
		}
		return last, nil
	}
	done, err := node.Repair(ctx, job)
	if v.DryRun && last != nil {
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

// openBallot opens a table on this node and on the others. A fixed winner must read all of it, because a row that it passed over would be deleted.
func (svc *Service) openBallot(ctx context.Context, node *rowsync.Node, v admin.Vote, others map[mtm.NodeID]*admin.Conn) (*ballot, error) {
	own, err := node.Salvaging().Open(ctx, v.Table)
	if err != nil {
		return nil, err
	}
	b := &ballot{rule: v.Rule, voters: []*voter{{Source: ownTable{own}, id: svc.cfg.NodeID}}}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		theirs, err := openRemote(ctx, others[id].Repair(), id, svc.cfg.Core, v.Table, id != v.Winner)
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
