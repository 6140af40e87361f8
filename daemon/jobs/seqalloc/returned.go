package seqalloc

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/internal/contract/seqhead"
	"mtm/proto/mtmpb"
)

// Before an ALTER gives a sequence other classes, its node asks how far the others have counted, which a rollback has not told it (package schema,
// mtm.beyond_all). That only avoids a gap, and a refusal.

// Returned asks the other nodes about these sequences, for no longer than blocksWait.
func (hs *Heads) Returned(ctx context.Context, seqs []uint32) seqhead.Returned {
	ctx, cancel := context.WithTimeout(ctx, blocksWait)
	defer cancel()
	named, err := hs.roles(ctx, "SELECT seqid, seqid::regclass::text, 0::oid, false FROM mtm.sequences WHERE seqid = ANY (@seqs) AND stepped", pgx.NamedArgs{"seqs": seqs})
	if err != nil || len(named) == 0 {
		return seqhead.Returned{}
	}
	request := &mtmpb.HeadsRequest{}
	for _, r := range named {
		request.Sequences = append(request.Sequences, []byte(r.Name))
	}
	answers := callOthers(ctx, hs, admin.ReadReturned, request)
	returned := seqhead.Returned{Whole: !slices.Contains(answers, nil), Last: map[uint32][]int64{}}
	for i, r := range named {
		returned.Last[r.Sequence] = []int64{}
		for _, a := range answers {
			if last, has := a.GetLast()[uint32(i)]; has {
				returned.Last[r.Sequence] = append(returned.Last[r.Sequence], last)
			}
		}
	}
	return returned
}

// ReadReturned answers another node's Returned.
func (hs *Heads) ReadReturned(ctx context.Context, request *mtmpb.HeadsRequest) (*mtmpb.ReturnedValues, error) {
	_, names, err := hs.admit(ctx, request)
	if err != nil {
		return nil, err
	}
	lasts, err := inSession(ctx, hs.Blocks, func(ctx context.Context, conn *pgx.Conn) ([]*int64, error) {
		rows, _ := conn.Query(ctx, "SELECT mtm.returned_here(unnest($1::text[]))", names)
		return pgx.CollectRows(rows, pgx.RowTo[*int64])
	})
	if err != nil {
		return nil, admin.Refusal(err)
	}
	answer := &mtmpb.ReturnedValues{Last: map[uint32]int64{}}
	for i, last := range lasts {
		if last != nil {
			answer.Last[uint32(i)] = *last
		}
	}
	return answer, nil
}
