package reporting

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/sql/schema"
)

// This file records in the main database when the node is online, for mtmctl finish-restore.

var taskOnline = retry.Task{Failure: "could not record that this node is online; a restore to this time will be refused", Hint: retry.SeePostgres, Slow: true}

const (
	confirmEvery = 500 * time.Millisecond // while the WAL is archived
	leasePause   = 20 * time.Millisecond  // before the next look at a lease that has lapsed
)

// onlineRecorder belongs to one session of the Publisher.
type onlineRecorder struct {
	rep    *Reporter
	conn   *pgx.Conn
	record *schema.OnlineRecord // nil before the node is online
	due    <-chan time.Time     // when step must be called again, even with the same status; nil: never
}

// step brings the record up to date with s. After an error the session must end, which ends the period. Only a lease proves that the status is
// current, as after a freeze. A node that has lost a peer keeps its lease, and so its period, for a while.
func (o *onlineRecorder) step(ctx context.Context, s coordinator.Status) error {
	o.due = nil
	online, leased := s.Status == mtm.StatusOnline, o.rep.cfg.Core.LeaseHeld()
	open := o.record != nil && o.record.Open()
	switch {
	case !online && !open, online && open && !o.record.Archived:
	case !online && !leased:
		return o.record.End(ctx)
	case !online, !leased:
		o.due = time.After(leasePause)
	default:
		o.confirm(ctx)
	}
	return nil
}

func (o *onlineRecorder) confirm(ctx context.Context) {
	err := o.tryToConfirm(ctx)
	if err != nil {
		taskOnline.Failed(o.rep.cfg.Log, err)
	} else {
		taskOnline.Succeeded(o.rep.cfg.Log)
	}
	if err != nil || o.record.Archived {
		o.due = time.After(retry.Until(confirmEvery))
	}
}

func (o *onlineRecorder) tryToConfirm(ctx context.Context) error {
	if o.record == nil {
		record, err := schema.NewOnlineRecord(ctx, o.conn)
		if err != nil {
			return err
		}
		o.record = record
	}
	return o.record.Confirm(ctx, confirmEvery+o.rep.cfg.Silence)
}
