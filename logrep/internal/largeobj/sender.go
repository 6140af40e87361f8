package largeobj

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// These constants bound one call of mtm.send_large_objects. The bound on old blocks is lower, because old rows are read in a session that others
// wait for, and a block may have a hundred rows.
const (
	partRows      = 1000
	partOldBlocks = 512
	partNewBlocks = 8192
)

// part is the argument of mtm.send_large_objects.
type part struct {
	Say      *payload.LargeObjects `json:"say,omitempty"`     // a message that the function emits unchanged
	Created  []string              `json:"created,omitempty"` // TIDs of pg_largeobject_metadata
	Changed  []string              `json:"changed,omitempty"`
	Comments []string              `json:"comments,omitempty"` // TIDs of pg_description
	Labels   []string              `json:"labels,omitempty"`   // TIDs of pg_seclabel
	Blocks   []wal.Blocks          `json:"blocks,omitempty"`   // the blocks of pg_largeobject that have new pages
}

// step builds the argument for one call of mtm.send_large_objects.
type step func(context.Context, *pgconn.PgConn) (part, error)

// Sender produces the arguments (parts) for the calls of mtm.send_large_objects in one transaction, which stays open and idle meanwhile.
type Sender struct {
	writes int64 // the number of writes in the WAL, which the first part reports
	steps  []step
	reads  int // how many of the leading steps need a database session
}

// NewSender returns a Sender for a transaction whose changes of large objects are l. xids are the IDs of the transaction and of its surviving
// subtransactions.
func NewSender(l *audit.LargeObjects, xids []uint32) *Sender {
	s := &Sender{writes: l.Writes}
	slices.Sort(xids)
	for _, blocks := range cut(l.Deleted.Blocks, partOldBlocks) {
		s.steps = append(s.steps, func(ctx context.Context, conn *pgconn.PgConn) (part, error) {
			return removedPages(ctx, conn, blocks, xids)
		})
	}
	had := func(v audit.Version) string { return v.Old }
	has := func(v audit.Version) string { return v.New }
	objects := func(old, now bool) []audit.Version {
		return slices.DeleteFunc(slices.Clone(l.Objects), func(v audit.Version) bool { return v.Old != "" != old || v.New != "" != now })
	}
	s.remove(oldComments, tids(l.Comments, had))
	s.remove(oldLabels, tids(l.Labels, had))
	s.remove(oldObjects, tids(objects(true, false), had))

	var parts []part
	for list := range slices.Chunk(tids(objects(false, true), has), partRows) {
		parts = append(parts, part{Created: list})
	}
	for list := range slices.Chunk(tids(objects(true, true), has), partRows) {
		parts = append(parts, part{Changed: list})
	}
	for list := range slices.Chunk(tids(l.Comments, has), partRows) {
		parts = append(parts, part{Comments: list})
	}
	for list := range slices.Chunk(tids(l.Labels, has), partRows) {
		parts = append(parts, part{Labels: list})
	}
	for i, blocks := range cut(l.Inserted.Blocks, partNewBlocks) {
		if i == 0 && len(parts) > 0 { // share a part, so that a small object needs only one statement
			parts[len(parts)-1].Blocks = blocks
		} else {
			parts = append(parts, part{Blocks: blocks})
		}
	}
	// The writes have cancelled out, but capture still needs a message that shows that they were examined.
	if len(parts)+len(s.steps) == 0 {
		parts = append(parts, part{})
	}
	for _, p := range parts {
		s.steps = append(s.steps, func(context.Context, *pgconn.PgConn) (part, error) { return p, nil })
	}
	s.reads = len(s.steps) - len(parts)
	return s
}

// Done reports whether Next has returned all parts.
func (s *Sender) Done() bool { return len(s.steps) == 0 }

// Reads reports whether the next call of Next needs a database session.
func (s *Sender) Reads() bool { return s.reads > 0 }

// Next returns the next argument for mtm.send_large_objects, in JSON. If Reads is true, conn must be a superuser's session with an empty
// search_path.
func (s *Sender) Next(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	p, err := s.steps[0](ctx, conn)
	if err != nil {
		return "", err
	}
	if s.writes > 0 {
		if p.Say == nil {
			p.Say = &payload.LargeObjects{}
		}
		p.Say.Writes = s.writes
	}
	s.writes, s.reads, s.steps = 0, s.reads-1, s.steps[1:]
	text, err := json.Marshal(p)
	return string(text), err
}

// tids returns the old or the new TID of each version, as side selects, and leaves out empty ones.
func tids(versions []audit.Version, side func(audit.Version) string) (list []string) {
	for _, v := range versions {
		if tid := side(v); tid != "" {
			list = append(list, tid)
		}
	}
	return list
}

// cut splits block ranges into lists that cover up to size blocks each.
func cut(ranges []wal.Blocks, size uint32) (lists [][]wal.Blocks) {
	var room uint32
	for _, r := range ranges {
		for more := true; more; {
			if room == 0 {
				lists, room = append(lists, nil), size
			}
			piece := wal.Blocks{First: r.First, Last: r.First + min(r.Last-r.First, room-1)}
			lists[len(lists)-1] = append(lists[len(lists)-1], piece)
			room -= piece.Last - piece.First + 1
			more, r.First = piece.Last < r.Last, piece.Last+1
		}
	}
	return lists
}

// oldRows is a query for the OID and the provider of the rows at the TIDs $1.
type oldRows string

const (
	atTIDs = " WHERE ctid = ANY (ARRAY(SELECT json_array_elements_text($1::json)::tid))"

	oldObjects  oldRows = "SELECT oid, '' FROM pg_largeobject_metadata" + atTIDs
	oldComments oldRows = "SELECT objoid, '' FROM pg_description" + atTIDs + " AND classoid = 'pg_largeobject'::regclass"
	oldLabels   oldRows = "SELECT objoid, provider FROM pg_seclabel" + atTIDs + " AND classoid = 'pg_largeobject'::regclass"
)

var errNotOfObject = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "a direct change of a system catalog cannot be replicated",
	Detail: "It was made together with a change of a large object.", Hint: "Use the DDL statement that has this effect.",
}

// remove adds steps that read the keys of the rows at the TIDs in list with query, and report those rows as removed.
func (s *Sender) remove(query oldRows, list []string) {
	for chunk := range slices.Chunk(list, partRows) {
		s.steps = append(s.steps, func(ctx context.Context, conn *pgconn.PgConn) (part, error) {
			rows, err := queryWith(ctx, conn, string(query), chunk)
			if err != nil {
				return part{}, err
			}
			if len(rows) != len(chunk) {
				return part{}, errNotOfObject
			}
			var removed payload.Removed
			for _, row := range rows {
				oid, err := number(row[0])
				switch {
				case err != nil:
					return part{}, err
				case query == oldObjects:
					removed.Objects = append(removed.Objects, oid)
				default:
					removed.Notes = append(removed.Notes, payload.Note{OID: oid, Provider: string(row[1])})
				}
			}
			return part{Say: &payload.LargeObjects{Removed: removed}}, nil
		})
	}
}

// oldPagesSQL returns the visible rows of pg_largeobject in the blocks $1 that some transaction has deleted or replaced.
const oldPagesSQL = `SELECT p.* FROM json_to_recordset($1::json) b (first int8, last int8), LATERAL (
	SELECT loid, pageno, xmax FROM pg_largeobject WHERE ctid >= format('(%s,0)', first)::tid AND ctid <= format('(%s,65535)', last)::tid AND xmax <> 0 OFFSET 0) p
	ORDER BY 1, 2`

// removedPages returns a part that lists the large-object pages in blocks which one of xids has deleted or replaced. xids must be sorted.
func removedPages(ctx context.Context, conn *pgconn.PgConn, blocks []wal.Blocks, xids []uint32) (part, error) {
	rows, err := queryWith(ctx, conn, oldPagesSQL, blocks)
	if err != nil {
		return part{}, err
	}
	var pages []payload.PageRange
	for _, row := range rows {
		var values [3]uint32
		for i := range values {
			if values[i], err = number(row[i]); err != nil {
				return part{}, err
			}
		}
		oid, page := values[0], int64(values[1])
		switch _, own := slices.BinarySearch(xids, values[2]); {
		case !own:
		case len(pages) > 0 && pages[len(pages)-1].OID == oid && pages[len(pages)-1].Last == page-1:
			pages[len(pages)-1].Last = page
		default:
			pages = append(pages, payload.PageRange{OID: oid, First: page, Last: page})
		}
	}
	return part{Say: &payload.LargeObjects{Removed: payload.Removed{Pages: pages}}}, nil
}

// queryWith runs a query whose parameter is list, in JSON.
func queryWith[T string | wal.Blocks](ctx context.Context, conn *pgconn.PgConn, query string, list []T) ([][][]byte, error) {
	param, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	rows, err := postgres.Query(ctx, conn, query, string(param))
	if err != nil {
		return nil, fmt.Errorf("read the old rows of large objects: %w", err)
	}
	return rows, nil
}

func number(text []byte) (uint32, error) {
	n, err := strconv.ParseUint(string(text), 10, 32)
	return uint32(n), err
}
