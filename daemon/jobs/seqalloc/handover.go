package seqalloc

import (
	"context"

	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// outcomes are those of mtm.hand_heads_over.
var outcomes = map[string]mtmpb.HeadsAnswer_Outcome{
	"dealt": mtmpb.HeadsAnswer_DEALT, "drawing": mtmpb.HeadsAnswer_DRAWING, "holding": mtmpb.HeadsAnswer_HOLDING,
}

// HandOverHeads gives the calling node those of the heads that this node owns. One that is in use here, or has moved often, ends instead.
func (hs *Heads) HandOverHeads(ctx context.Context, request *mtmpb.HeadsRequest) (*mtmpb.HeadsAnswer, error) {
	caller, names, err := hs.admit(ctx, request)
	if err != nil {
		return nil, err
	}
	hs.giving.Lock()
	defer hs.giving.Unlock()
	owned, err := hs.roles(ctx, "SELECT * FROM mtm.heads(ARRAY(SELECT to_regclass(unnest(@names::text[])))) WHERE owned ORDER BY seq", pgx.NamedArgs{"names": names})
	if err != nil {
		return nil, admin.Refusal(err)
	} else if len(owned) == 0 {
		return &mtmpb.HeadsAnswer{}, nil
	}
	seqs, heirs, moves, done := hs.beginMoves(owned, caller)
	defer done()
	outcome, err := inSession(ctx, hs.Blocks, func(ctx context.Context, conn *pgx.Conn) (mtmpb.HeadsAnswer_Outcome, error) {
		var said string
		failure, err := commitThrough(ctx, yielding{hs.Blocks.cfg.Commits, blocksWait}, conn, func(tx pgx.Tx) (bool, error) {
			err := tx.QueryRow(ctx, "SELECT mtm.hand_heads_over($1, $2)", seqs, heirs).Scan(&said)
			return outcomes[said] == mtmpb.HeadsAnswer_DEALT, err
		})
		if failure != nil && mtm.SafeToRetry(failure) {
			return mtmpb.HeadsAnswer_DRAWING, nil
		} else if failure != nil {
			return mtmpb.HeadsAnswer_NONE, nil
		}
		return outcomes[said], err
	})
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.HeadsAnswer{Outcome: outcome, Moves: moves}, nil
}

// admit returns the member that calls, and the sequences that it names.
func (hs *Heads) admit(ctx context.Context, request *mtmpb.HeadsRequest) (caller mtm.NodeID, names []string, err error) {
	caller = admin.CallingNode(ctx)
	if err := admin.Present(hs.Status(), caller); err != nil {
		return 0, nil, status.Error(codes.PermissionDenied, err.Error())
	}
	for _, name := range request.GetSequences()[:min(len(request.GetSequences()), headsAsked)] {
		names = append(names, string(name))
	}
	return caller, names, nil
}

// beginMoves chooses the heir of each head, or 0 if it ends. Statements wait for those that move, until done is called.
func (hs *Heads) beginMoves(owned []role, caller mtm.NodeID) (seqs []uint32, heirs []int32, moves uint32, done func()) {
	over, cost := make(chan struct{}), uint32(1+len(owned)/perMove)
	if hs.Queued() {
		cost = max(cost, crowdedMove)
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	var moving []*head
	for _, r := range owned {
		h, heir, before := hs.of(r.Sequence), caller, uint32(0)
		if h.gained == r.File {
			before = h.moves
		}
		if h.users > 0 || before >= maxMoves {
			heir = 0
		} else {
			h.moving, h.moved = over, true
			moving, moves = append(moving, h), max(moves, before+cost)
		}
		seqs, heirs = append(seqs, r.Sequence), append(heirs, int32(heir))
	}
	return seqs, heirs, moves, func() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		for _, h := range moving {
			h.moving = nil
		}
		close(over)
	}
}

// leaveSpent parks this node in the heads whose end a statement has met, so that it can be repeated.
func (q blockEnd) leaveSpent(ctx context.Context, conn *pgx.Conn) error {
	rows, _ := conn.Query(ctx, "SELECT mtm.spent_heads(pg_catalog.convert_from($1, $2))", []byte(q.message), q.encoding)
	spent, err := pgx.CollectRows(rows, pgx.RowTo[uint32])
	for _, seq := range spent {
		if err == nil {
			_, err = conn.PgConn().Exec(ctx, seqhead.LeaveSQL(seq)).ReadAll()
		}
	}
	return err
}
