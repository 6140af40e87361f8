package admin

import (
	"context"
	"errors"
	"io"

	"mtm/admin/majority"
	"mtm/internal/mtm"
	"mtm/internal/pg/blocking"
	"mtm/proto/mtmpb"
)

func (c *Conn) damage() mtmpb.DamageClient { return mtmpb.NewDamageClient(c.conn) }

// Vote asks a node to give each row of a table the version that stands by a rule. The node uses its own Configured.
type Vote struct {
	Table  string // quoted, with its schema
	DryRun bool
	majority.Rule
}

// Tally is the result of a Vote.
type Tally struct {
	Done       RepairedRows         // on the node that was asked
	Outvoted   map[int]RepairedRows // by node: what a repair would change
	Undecided  int64                // rows on which no majority agrees
	Distrusted int64                // rows on which a majority agrees that may have suffered the same damage

	Materialized bool // it is a materialized view, whose rows cannot be written, and nobody has voted
}

// RepairByVote calls progress with the counts so far. It returns the last tally that the node has reported, also with an error.
//
// A vote with a Winner travels as RepairTable. Its tally has only Done, which in a dry run is what would be done.
func RepairByVote(ctx context.Context, c *Conn, v Vote, progress func(RepairedRows)) (tally Tally, err error) {
	if v.Winner != 0 {
		tally.Done, err = c.RepairTable(ctx, RepairRequest{Source: int(v.Winner), Table: v.Table, DryRun: v.DryRun}, progress)
		return tally, err
	}
	stream, err := c.damage().RepairByVote(ctx, &mtmpb.RepairByVoteRequest{
		Table: v.Table, DryRun: v.DryRun, Damaged: uint64(v.Damaged), Doubted: uint64(v.Doubted), Straying: uint64(v.Straying), Trusted: uint32(v.Trusted),
	})
	for err == nil {
		var now *mtmpb.RowTally
		if now, err = stream.Recv(); err == nil {
			tally = Tally{Done: repairedRows(now.GetDone()), Outvoted: map[int]RepairedRows{}, Undecided: now.GetUndecided(), Distrusted: now.GetDistrusted()}
			tally.Materialized = now.GetMaterialized()
			for id, rows := range now.GetOutvoted() {
				tally.Outvoted[int(id)] = repairedRows(rows)
			}
			progress(tally.Done)
		}
	}
	if errors.Is(err, io.EOF) {
		return tally, nil
	}
	return tally, c.explain(err)
}

// RebuildTable has a node build the indexes and maps of a table anew, and discard the rows that it cannot read. The node first records an
// incident if the table is Damaged. A table that stays in use gives blocking.ErrBusy.
func RebuildTable(ctx context.Context, c *Conn, t SuspectTable) error {
	request := &mtmpb.DamagedTable{Table: t.Table}
	if t.Damaged {
		request.Damage = EncodeSuspectTable(t)
	}
	rebuilt, err := c.damage().RebuildTable(ctx, request)
	if rebuilt.GetBusy() {
		return blocking.ErrBusy
	}
	return c.explain(err)
}

// CountBlankPages counts the pages of a table that a node's disk has zeroed.
func CountBlankPages(ctx context.Context, c *Conn, table string) (int64, error) {
	blank, err := c.damage().CountBlankPages(ctx, &mtmpb.DamagedTable{Table: table})
	return blank.GetCount(), c.explain(err)
}

// ExchangeDamage tells a node the state of the calling one, and returns that node's.
func ExchangeDamage(ctx context.Context, c *Conn, own *mtmpb.DamageState) (*mtmpb.DamageState, error) {
	theirs, err := c.damage().ExchangeDamage(ctx, own)
	return theirs, c.explain(err)
}

// SuspectTable is a table in which a node has found a fault of its own. Nodes store it as JSON.
type SuspectTable struct {
	Table      string         `json:"table"`
	Database   string         `json:"database,omitempty"` // empty for the home
	DatabaseID mtm.DatabaseID `json:"database_id,omitempty"`
	Damaged    bool           `json:"damaged,omitempty"` // its pages were the cause, so the node may have lost rows of it
}

// SuspectTableOf decodes one.
func SuspectTableOf(t *mtmpb.SuspectTable) SuspectTable {
	return SuspectTable{Table: t.GetTable(), Database: t.GetDatabaseName(), DatabaseID: mtm.DatabaseID(t.GetDatabase()), Damaged: t.GetDamaged()}
}

// EncodeSuspectTable is the inverse of SuspectTableOf.
func EncodeSuspectTable(t SuspectTable) *mtmpb.SuspectTable {
	return &mtmpb.SuspectTable{Database: uint64(t.DatabaseID), DatabaseName: t.Database, Table: t.Table, Damaged: t.Damaged}
}

// Faults is what a node's incidents that are not cleared say.
type Faults struct {
	Seen     Incidents // for ClearIncidents
	Tables   []SuspectTable
	Bypassed bool // a write has bypassed its gateway
}

// ReadFaults asks a node for them.
func ReadFaults(ctx context.Context, c *Conn) (f Faults, _ error) {
	r, err := c.Repair().GetIncidents(ctx, &mtmpb.GetIncidentsRequest{})
	for _, t := range r.GetTables() {
		f.Tables = append(f.Tables, SuspectTableOf(t))
	}
	f.Seen, f.Bypassed = Incidents{Total: r.GetTotal(), Cleared: r.GetCleared()}, r.GetBypassed()
	return f, c.explain(err)
}
