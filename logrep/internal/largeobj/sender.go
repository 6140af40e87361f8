package largeobj

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
)

// These constants bound the catalog rows and the blocks of pg_largeobject that one call of mtm.send_large_objects covers. The bound is lower for
// blocks with deleted rows, of which a block may have a hundred: those are read in a session that other committing transactions need too.
const (
	partRows      = 1000
	partOldBlocks = 512
	partNewBlocks = 8192
)

// part is the JSON argument for one call of the SQL function mtm.send_large_objects. It tells the function which of the transaction's new rows of
// large objects to read, and to emit as logical messages for the other nodes.
type part struct {
	// Say is a complete message for the other nodes, such as a list of removed large objects, which mtm.send_large_objects emits as it is.
	Say *payload.LargeObjects `json:"say,omitempty"`
	// Created and Changed have the TIDs, in pg_largeobject_metadata, of the large objects that the transaction has created and altered.
	Created []string `json:"created,omitempty"`
	Changed []string `json:"changed,omitempty"`
	// Comments has the TIDs, in pg_description, of the comments that the transaction has set on large objects.
	Comments []string `json:"comments,omitempty"`
	// Labels has the TIDs, in pg_seclabel, of the security labels that the transaction has set on large objects.
	Labels []string `json:"labels,omitempty"`
	// Blocks has the ranges of disk blocks of pg_largeobject to which the transaction has added rows. Each row holds 2 kB of a large object's data.
	Blocks []wal.Blocks `json:"blocks,omitempty"`
}

// step builds the argument for one call of mtm.send_large_objects.
type step func(context.Context, *pgconn.PgConn) (part, error)

// Sender replicates one transaction's changes of large objects, which logical decoding omits. It produces the arguments for a series of calls of
// mtm.send_large_objects, each of which emits some of the changes as logical messages. The transaction stays open and idle between the calls.
type Sender struct {
	// writes is how many writes to large objects the WAL showed for the transaction when the Sender was created. The first logical message carries
	// the count. If the WAL has more at commit, those would not be replicated, and the transaction is aborted.
	writes int64
	steps  []step
	// reads is how many of the next calls of Next need a database session, to look up the keys of rows that the transaction has removed. Removals
	// come before all new rows.
	reads int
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
		// Add the first data blocks to the last call's argument, so that an object with little data needs only one call of mtm.send_large_objects.
		if i == 0 && len(parts) > 0 {
			parts[len(parts)-1].Blocks = blocks
		} else {
			parts = append(parts, part{Blocks: blocks})
		}
	}
	// The transaction's changes of large objects have cancelled out, as when it creates an object and removes it. Emit one message anyway, with the
	// count of writes: capture aborts a transaction whose WAL has such writes that no message accounts for.
	if len(parts)+len(s.steps) == 0 {
		parts = append(parts, part{})
	}
	for _, p := range parts {
		s.steps = append(s.steps, func(context.Context, *pgconn.PgConn) (part, error) { return p, nil })
	}
	s.reads = len(s.steps) - len(parts)
	return s
}

// Done reports whether Next has returned the arguments for all calls of mtm.send_large_objects that the transaction needs.
func (s *Sender) Done() bool { return len(s.steps) == 0 }

// Reads reports whether the next call of Next needs a database session.
func (s *Sender) Reads() bool { return s.reads > 0 }

// Next returns the JSON argument for the next call of mtm.send_large_objects: the keys of some removed rows of large objects, or the locations of
// some new rows to emit. If Reads is true, conn must be a superuser's session with an empty search_path.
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
	text, err := anybytes.Marshal(p)
	return string(text), err
}

// tids returns one TID for each changed catalog row in versions: the row's TID before the transaction or after it, as side selects. It leaves out
// rows that did not exist at that time.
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

// oldRows is a query that identifies the large objects, comments or security labels that a transaction has removed, from the TIDs $1 of their catalog
// rows. It returns each object's OID and, for a security label, its provider.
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

// remove queues calls of mtm.send_large_objects that tell the other nodes which large objects, comments or security labels the transaction has
// removed. list has the TIDs of their old catalog rows, and query looks up the objects' OIDs at those TIDs.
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

// removedPages returns the argument for a call of mtm.send_large_objects that tells the other nodes which pages of large objects (rows of
// pg_largeobject) to delete: those in the given disk blocks that one of xids has deleted or replaced. xids must be sorted.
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
	param, err := anybytes.Marshal(list)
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
