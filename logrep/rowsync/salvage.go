package rowsync

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/internal/base/damage"
	"mtm/logrep/internal/postgres"
)

// A gap is a range of a table's pages that cannot be read, or that has a row whose TOAST data cannot be read.

// maxFailedReads bounds the search for gaps. Each range that it has not resolved by then is a gap as a whole.
const maxFailedReads = 400

// pages is the range from first up to end.
type pages struct{ first, end int64 }

var allPages = pages{0, math.MaxUint32}

func (p pages) query() string {
	return fmt.Sprintf("SELECT * FROM t WHERE t.ctid OPERATOR(pg_catalog.>=) '(%d,0)' AND t.ctid OPERATOR(pg_catalog.<) '(%d,0)'", p.first, p.end)
}

// Salvaging returns a Node whose snapshots pass over the pages that they cannot read. A missing row is then no evidence, so such a snapshot
// must never be the only source of a repair.
func (n *Node) Salvaging() *Node { return &Node{cfg: n.cfg, salvage: true} }

func (s *Snapshot) isBlind() bool { return slices.Equal(s.gaps, []pages{allPages}) }

// readable is a FROM item, called t, of the rows outside the gaps.
func (s *Snapshot) readable() string {
	if len(s.gaps) == 0 {
		return "t"
	}
	var parts []string
	next := allPages
	for _, gap := range s.gaps {
		if next.first < gap.first {
			parts = append(parts, pages{next.first, gap.first}.query())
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
		s.gaps, digests = []pages{allPages}, map[int32]string{}
	}
	return digests, err
}

// findGaps halves each range that it cannot read.
func (s *Snapshot) findGaps(ctx context.Context, end int64) error {
	s.gaps = nil
	for due, failed := []pages{{0, end}}, 0; len(due) > 0; {
		p := due[len(due)-1]
		due = due[:len(due)-1]
		digests, err := s.try(ctx, "("+p.query()+") t")
		if err != nil {
			return err
		}
		if digests != nil {
			continue
		}
		if failed++; p.end-p.first <= 1 || failed > maxFailedReads {
			s.gaps = append(s.gaps, p)
		} else {
			middle := (p.first + p.end) / 2
			due = append(due, pages{middle, p.end}, pages{p.first, middle})
		}
	}
	return nil
}

// DiscardUnreadable deletes, on this node only, the rows of a table's pages on which a row cannot be read. Afterwards VACUUM FULL, with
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
	const pagesAtOnce = 64
	for _, gap := range s.gaps {
		for first := gap.first; first < gap.end; first += pagesAtOnce {
			rows, err := fetch(ctx, w.session.Conn, readAs(s.name, []string{"t.ctid"}, "FROM ("+pages{first, min(first+pagesAtOnce, gap.end)}.query()+") t"))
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
