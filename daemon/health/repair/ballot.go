package repair

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mtm/admin/majority"
	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/logrep/rowsync"
	"mtm/proto/mtmpb"
)

// ballot is the rowsync.Source of the table that stands by a rule. It reads the table on all voters, in snapshots that contain the same commits.
// Where the vote on a key is not decided it has this node's version, so that nothing changes.
type ballot struct {
	rule   majority.Rule
	voters []*voter                             // this node first
	scans  rowdigest.Merge[rowsync.Fingerprint] // by voter
	tally  *mtmpb.RowTally

	keep   func(rows [][]byte) error // saves this node's outvoted rows before they change; may be nil
	losing []string                  // the places of those that it has not got yet
}

// voter is one node's table.
type voter struct {
	rowsync.Source
	id mtm.NodeID
}

// ownTable is this node's part in a ballot. The repair has locked the table, so any snapshot has the right commits.
type ownTable struct{ *rowsync.Snapshot }

func (t ownTable) Align(ctx context.Context) (string, error) { return t.Take(ctx) }

const (
	disputed = "disputed" // the digest of a bucket in which the voters differ; no table has it
	nextRows = 5000       // that Next returns, about
	keptRows = 100        // that are read at once to be saved
)

func (b *ballot) Close() {
	for _, v := range b.voters {
		v.Close()
	}
}

// Align leaves out the nodes whose table has other columns. It fails if the fixed winner is one of them.
func (b *ballot) Align(ctx context.Context) (string, error) {
	descriptions := map[*voter]string{}
	for _, v := range b.voters {
		description, err := v.Align(ctx)
		if err != nil {
			return "", err
		}
		descriptions[v] = description
		if own := descriptions[b.voters[0]]; v.id == b.rule.Winner && description != own {
			return "", fmt.Errorf("its columns are (%.500s) here and (%.500s) on the source: give the node a fresh copy with mtmctl reinit", own, description)
		}
	}
	own := descriptions[b.voters[0]]
	b.voters = slices.DeleteFunc(b.voters, func(v *voter) bool {
		if descriptions[v] != own {
			v.Close()
		}
		return descriptions[v] != own
	})
	return own, nil
}

func (b *ballot) Digests(ctx context.Context) (map[int32]string, error) {
	each := make([]map[int32]string, len(b.voters))
	g, ctx := contain.WithContext(ctx)
	for i, v := range b.voters {
		g.Go(func() (err error) { each[i], err = v.Digests(ctx); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for _, bucket := range rowdigest.Differing(each...) {
		each[0][bucket] = disputed
	}
	return each[0], nil
}

// countOnly fills the tally, as a repair does.
func (b *ballot) countOnly(ctx context.Context) error {
	digests, err := b.Digests(ctx)
	maps.DeleteFunc(digests, func(_ int32, digest string) bool { return digest != disputed })
	if err != nil || len(digests) == 0 {
		return err
	}
	for err = b.Scan(ctx, slices.Collect(maps.Keys(digests))); err == nil; {
		var prints []rowsync.Fingerprint
		if prints, err = b.Next(ctx); len(prints) == 0 {
			break
		}
	}
	return err
}

func (b *ballot) Scan(ctx context.Context, buckets []int32) error {
	b.tally = &mtmpb.RowTally{Outvoted: map[uint32]*mtmpb.RepairedRows{}}
	b.scans = rowdigest.Merge[rowsync.Fingerprint]{
		Order: func(a, b rowsync.Fingerprint) int { return cmp.Compare(a.Key, b.Key) },
		// Each copy of a row gets a vote of its own: a table without a key may have millions.
		Apart: func(last, next rowsync.Fingerprint) bool { return last.Row == next.Row },
	}
	for _, v := range b.voters {
		if err := v.Scan(ctx, buckets); err != nil {
			return err
		}
		b.scans.Scans = append(b.scans.Scans, rowdigest.NewScan(v.Next))
	}
	return nil
}

func (b *ballot) Next(ctx context.Context) (prints []rowsync.Fingerprint, err error) {
	for len(prints) < nextRows {
		rows, err := b.scans.Next(ctx)
		if err != nil {
			return nil, err
		}
		if rows == nil {
			break
		}
		if prints = append(prints, b.vote(rows)...); len(b.losing) >= keptRows {
			if err := b.saveLosing(ctx); err != nil {
				return nil, err
			}
		}
	}
	return prints, b.saveLosing(ctx)
}

func (b *ballot) saveLosing(ctx context.Context) error {
	if len(b.losing) == 0 {
		return nil
	}
	rows, err := b.voters[0].Rows(ctx, b.losing)
	if b.losing = nil; err != nil {
		return err
	}
	return b.keep(rows)
}

// vote takes each voter's rows with one key, and returns those that stand.
func (b *ballot) vote(rows [][]rowsync.Fingerprint) []rowsync.Fingerprint {
	nodes, versions, keyless := make([]mtm.NodeID, len(b.voters)), make([]majority.Version, len(b.voters)), false
	for i, v := range b.voters {
		nodes[i] = v.id
		for _, row := range rows[i] {
			versions[i], keyless = append(versions[i], row.Row), row.Key == row.Row
		}
	}
	winner, verdict := b.rule.Decide(nodes, versions, keyless)
	at := max(slices.Index(nodes, winner), 0)
	switch verdict {
	case majority.Undecided:
		b.tally.Undecided++
	case majority.Distrusted:
		b.tally.Distrusted++
	case majority.Decided:
		for i, id := range nodes {
			b.count(id, versions[i], versions[at])
		}
	}
	for _, row := range rows[0] {
		if b.keep != nil && !slices.Contains(versions[at], row.Row) {
			b.losing = append(b.losing, row.CTID)
		}
	}
	for i := range rows[at] {
		rows[at][i].CTID = strconv.Itoa(at) + " " + rows[at][i].CTID
	}
	return rows[at]
}

// count adds to the tally what makes a node's version the right one.
func (b *ballot) count(id mtm.NodeID, has, right majority.Version) {
	if slices.Equal(has, right) {
		return
	}
	rows := b.tally.GetOutvoted()[uint32(id)]
	if rows == nil {
		rows = &mtmpb.RepairedRows{}
		b.tally.Outvoted[uint32(id)] = rows
	}
	switch {
	case len(has) < len(right):
		rows.Inserted++
	case len(has) > len(right):
		rows.Deleted++
	default:
		rows.Updated++
	}
}

// Rows reads each row on the voter from which Next took it.
func (b *ballot) Rows(ctx context.Context, ctids []string) ([][]byte, error) {
	rows := make([][]byte, len(ctids))
	for at, v := range b.voters {
		var places []string
		var slots []int
		for i, ctid := range ctids {
			if place, found := strings.CutPrefix(ctid, strconv.Itoa(at)+" "); found {
				places, slots = append(places, place), append(slots, i)
			}
		}
		if len(places) == 0 {
			continue
		}
		read, err := v.Rows(ctx, places)
		if err != nil {
			return nil, err
		}
		if len(read) != len(places) {
			return nil, fmt.Errorf("node %d has sent %d rows instead of %d", v.id, len(read), len(places))
		}
		for i, slot := range slots {
			rows[slot] = read[i]
		}
	}
	return rows, nil
}
