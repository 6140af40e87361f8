package admin

import (
	"context"
	"errors"
	"io"

	"mtm/proto/mtmpb"
)

// Repair returns a client of the node's gRPC service Repair.
func (c *Conn) Repair() mtmpb.RepairClient { return mtmpb.NewRepairClient(c.conn) }

// RepairedRows counts the rows of a table that a repair changes on one node.
type RepairedRows struct {
	Inserted int64 `json:"inserted"`
	Updated  int64 `json:"updated"`
	Deleted  int64 `json:"deleted"`
}

func repairedRows(n *mtmpb.RepairedRows) RepairedRows {
	return RepairedRows{Inserted: n.GetInserted(), Updated: n.GetUpdated(), Deleted: n.GetDeleted()}
}

// RepairRequest asks a node to make a table equal to that of node Source.
type RepairRequest struct {
	Source int
	Table  string // quoted, with its schema
	DryRun bool
}

// RepairTable calls progress with the counts so far. It returns the last counts that the node has reported, also with an error.
func (c *Conn) RepairTable(ctx context.Context, req RepairRequest, progress func(RepairedRows)) (rows RepairedRows, err error) {
	stream, err := c.Repair().RepairTable(ctx, &mtmpb.RepairTableRequest{Source: uint32(req.Source), Table: req.Table, DryRun: req.DryRun})
	for err == nil {
		var now *mtmpb.RepairedRows
		if now, err = stream.Recv(); err == nil {
			rows = repairedRows(now)
			progress(rows)
		}
	}
	if errors.Is(err, io.EOF) {
		return rows, nil
	}
	return rows, c.explain(err)
}

// Incidents counts the writes that bypassed a node's gateway.
type Incidents struct{ Total, Cleared uint64 }

// Incidents reads the node's record. A comparison that starts afterwards covers them all.
func (c *Conn) Incidents(ctx context.Context) (Incidents, error) {
	f, err := ReadFaults(ctx, c)
	return f.Seen, err
}

// ClearIncidents clears those that were seen, and returns the record. Later incidents stay.
func (c *Conn) ClearIncidents(ctx context.Context, seen Incidents) (Incidents, error) {
	r, err := c.Repair().ClearIncidents(ctx, &mtmpb.ClearIncidentsRequest{UpTo: seen.Total})
	return Incidents{Total: r.GetTotal(), Cleared: r.GetCleared()}, c.explain(err)
}
