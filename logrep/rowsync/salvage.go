package rowsync

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/compare/damage"
	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// A gap is a range of a table's pages that cannot be read, or of rows whose TOAST data cannot be read.

// maxFailedReads bounds the search for the pages of the gaps, and that for their rows. Each range that is not resolved by then is a gap as a whole.
const maxFailedReads = 400

// places is the range of ctids from first up to end. A ctid counts as its page's number times pagePlaces, plus its number in the page.
type places struct{ first, end int64 }

const pagePlaces = 1 << 11 // more than the rows of the largest page

var allPlaces = places{0, math.MaxUint32 * pagePlaces}

func (p places) query() string {
	return fmt.Sprintf("SELECT * FROM t WHERE t.ctid OPERATOR(pg_catalog.>=) '(%d,%d)' AND t.ctid OPERATOR(pg_catalog.<) '(%d,%d)'",
		p.first/pagePlaces, p.first%pagePlaces, p.end/pagePlaces, p.end%pagePlaces)
}

// Salvaging returns a Node whose snapshots pass over the pages and rows that they cannot read. A missing row is then no evidence, so such a snapshot
// must never be the only source of a repair.
func (n *Node) Salvaging() *Node { return &Node{cfg: n.cfg, salvage: true} }

func (s *Snapshot) isBlind() bool { return slices.Equal(s.gaps, []places{allPlaces}) }

// readable is a FROM item, called t, of the rows outside the gaps.
func (s *Snapshot) readable() string {
	if len(s.gaps) == 0 {
		return "t"
	}
	var parts []string
	next := allPlaces
	for _, gap := range s.gaps {
		if next.first < gap.first {
			parts = append(parts, places{next.first, gap.first}.query())
		}
		next.first = gap.end
	}
	return "(" + strings.Join(append(parts, next.query()), " UNION ALL ") + ") t"
}

// try is digests in a subtransaction. It gives no digests if the data is damaged.
func (s *Snapshot) try(ctx context.Context, from string) (map[int32]string, error) {
	if err := postgres.Run(ctx, s.conn, "SAVEPOINT try"); err != nil {
		return nil, err
	}
	digests, err := s.digests(ctx, from)
	if evidence, _ := damage.Of(err); evidence != damage.None {
		err = nil
	}
	return digests, errors.Join(err, postgres.Run(ctx, s.conn, "ROLLBACK TO try; RELEASE try"))
}

// hideIndexesSQL keeps the planner from reading the first page of each index, and from reading the table other than by ranges of pages.
const hideIndexesSQL = `UPDATE pg_catalog.pg_index SET indisvalid = false WHERE indisvalid AND indrelid OPERATOR(pg_catalog.=) %s::pg_catalog.regclass;
	SET LOCAL enable_seqscan = off; SET LOCAL enable_tidscan = on`

// salvageDigests finds the gaps, and gives the digests of the other pages.
func (s *Snapshot) salvageDigests(ctx context.Context) (map[int32]string, error) {
	if digests, err := s.try(ctx, "t"); digests != nil || err != nil {
		return digests, err
	}
	name := mtm.QuoteLiteral(s.name)
	if err := postgres.Run(ctx, s.conn, fmt.Sprintf(hideIndexesSQL, name)); err != nil {
		return nil, err
	}
	size, err := postgres.Query(ctx, s.conn, "SELECT pg_relation_size("+name+") / current_setting('block_size')::int")
	if err != nil {
		return nil, err
	}
	end, err := strconv.ParseInt(string(size[0][0]), 10, 64)
	if err == nil {
		err = s.findGaps(ctx, end)
	}
	if err != nil {
		return nil, err
	}
	digests, err := s.try(ctx, s.readable())
	if digests == nil && err == nil { // as when its file is missing
		s.gaps, digests = []places{allPlaces}, map[int32]string{}
	}
	return digests, err
}

// findGaps finds the pages that cannot be read. Where a page itself is sound, it then finds the rows that are not.
func (s *Snapshot) findGaps(ctx context.Context, pages int64) error {
	left := maxFailedReads
	coarse, err := s.unreadable(ctx, places{0, pages * pagePlaces}, pagePlaces, &left)
	s.gaps, left = nil, maxFailedReads
	for _, gap := range coarse {
		var header []places
		found := []places{gap}
		if err == nil && gap.end-gap.first == pagePlaces && left > 0 {
			header, err = s.unreadable(ctx, places{gap.first, gap.first + 1}, 1, new(int)) // no row has the number 0
			if err == nil && header == nil {
				found, err = s.unreadable(ctx, gap, 1, &left)
			}
		}
		s.gaps = append(s.gaps, found...)
	}
	return err
}

// unreadable halves each part of a range that it cannot read, down to the length unit. Each failed read counts against left.
func (s *Snapshot) unreadable(ctx context.Context, p places, unit int64, left *int) ([]places, error) {
	if digests, err := s.try(ctx, "("+p.query()+") t"); digests != nil || err != nil {
		return nil, err
	}
	if *left--; p.end-p.first <= unit || *left < 0 {
		return []places{p}, nil
	}
	middle := (p.first + p.end) / 2 / unit * unit
	low, err := s.unreadable(ctx, places{p.first, middle}, unit, left)
	if err != nil {
		return nil, err
	}
	high, err := s.unreadable(ctx, places{middle, p.end}, unit, left)
	return append(low, high...), err
}

// DiscardUnreadable deletes, on this node only, the rows in the gaps of a table. Afterwards VACUUM FULL, with
// zero_damaged_pages, can rewrite the table.
func (n *Node) DiscardUnreadable(ctx context.Context, table string) error {
	s, err := n.Salvaging().Open(ctx, table)
	if err != nil {
		return err
	}
	if _, err = s.Take(ctx); err == nil {
		_, err = s.Digests(ctx)
	}
	if s.Close(); err != nil || len(s.gaps) == 0 {
		return err
	}
	w, err := n.openWriter(ctx)
	if err != nil {
		return err
	}
	defer w.session.Close()
	return repeat(func() (bool, error) {
		return w.locked(ctx, s.name, func(ctx context.Context) error { return w.deleteGaps(ctx, s) })
	})
}

func (w *writer) deleteGaps(ctx context.Context, s *Snapshot) error {
	if err := postgres.Run(ctx, w.session.Conn, "SET LOCAL zero_damaged_pages = on"); err != nil {
		return err
	}
	const atOnce = 64 * pagePlaces
	for _, gap := range s.gaps {
		for first := gap.first; first < gap.end; first += atOnce {
			rows, err := fetch(ctx, w.session.Conn, readAs(s.name, []string{"t.ctid"}, "FROM ("+places{first, min(first+atOnce, gap.end)}.query()+") t"))
			if err != nil {
				return err
			}
			ctids := make([]string, len(rows))
			for i, row := range rows {
				ctids[i] = string(row[0])
			}
			if err := w.mend(ctx, s, ctids, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
