package seqalloc

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/logkey"
	"mtm/internal/base/pgpool"
	"mtm/internal/node/localpg"
)

// Before this node first draws from a sequence whose head another node may own, it asks that node (package schema, heads.sql). No value's
// uniqueness depends on that, so a request that fails is not repeated.

const (
	headsKept    = 100_000                // sequences that are remembered, at most
	headWait     = 10 * time.Second       // how long a statement waits for an owner that is committing a bulk load
	headPoll     = 50 * time.Millisecond  // between two requests to it
	claimPause   = 100 * time.Millisecond // doubles with each claim after freeClaims: nodes that insert their own ids would take turns for ever
	freeClaims   = 3
	maxDoublings = 24
)

// Words of the errors by which an owner refuses a request. All are serialization failures, since any other would put the node under suspicion.
const (
	inBulk    = "a bulk load is using" // a transaction is counting towards the end of the head, or beyond
	inLeaving = "are being given up"   // a transaction that gives the head up is committing
)

// headRequest is a request of mtm.ask_for_head.
type headRequest string

const (
	headClaim headRequest = "claim"
	headYield headRequest = "yield"
	headWiden headRequest = "widen"
)

// headOrder has the allocator's session make a request.
type headOrder struct {
	seq     uint32
	request headRequest
	done    chan headAnswer // has room for one; closed if the session was lost
}

type headAnswer struct {
	granted bool
	failure *mtm.Error
}

func (a headAnswer) says(words string) bool {
	return a.failure != nil && strings.Contains(a.failure.Detail, words)
}

// heads remembers the sequences for which this node has asked.
type heads struct {
	mu    sync.Mutex
	known map[uint32]*head
}

type head struct {
	file   uint32        // the sequence's relfilenode when the node asked
	done   chan struct{} // closed when it has an answer
	claims int
	pause  time.Time // it does not ask again before
}

// HasAsked reports whether AskForHead has nothing to do. It does not block.
func (b *Blocks) HasAsked(seq, file uint32) bool {
	b.heads.mu.Lock()
	defer b.heads.mu.Unlock()
	h := b.heads.known[seq]
	if h == nil {
		return false
	}
	select {
	case <-h.done:
		return h.file == file || time.Now().Before(h.pause)
	default:
		return false
	}
}

// AskForHead makes this node the owner of a sequence's head if no node has used it, and else has the owner make way. It asks once for each
// file of the sequence, and so again after a restart; a second caller waits for the first.
func (b *Blocks) AskForHead(ctx context.Context, seq, file uint32) {
	h, first := b.heads.begin(seq, file)
	if !first {
		select {
		case <-h.done:
		case <-ctx.Done():
		}
		return
	}
	defer close(h.done)
	if b.request(ctx, seq, headClaim).granted {
		b.heads.claimed(h)
		return
	}
	for end := time.Now().Add(headWait); time.Now().Before(end); {
		answer := b.request(ctx, seq, headYield)
		if answer.says(inBulk) {
			answer = b.request(ctx, seq, headWiden)
		}
		if !answer.says(inLeaving) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(headPoll):
		}
	}
}

func (hs *heads) begin(seq, file uint32) (h *head, first bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h = &head{file: file, done: make(chan struct{})}
	if old := hs.known[seq]; old != nil && old.file == file {
		return old, false
	} else if old != nil {
		h.claims = old.claims
	}
	if hs.known == nil || len(hs.known) >= headsKept {
		hs.known = map[uint32]*head{}
	}
	hs.known[seq] = h
	return h, true
}

func (hs *heads) claimed(h *head) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h.claims++; h.claims > freeClaims {
		h.pause = time.Now().Add(claimPause << min(h.claims-freeClaims, maxDoublings))
	}
}

func (b *Blocks) request(ctx context.Context, seq uint32, request headRequest) (answer headAnswer) {
	order := headOrder{seq: seq, request: request, done: make(chan headAnswer, 1)}
	select {
	case <-b.needed:
		answer, _ = askBlocks(ctx, b, b.headOrders, order, order.done)
	default:
		answer = b.briefly(ctx, order)
	}
	if answer.failure != nil {
		b.cfg.Log.Debug("a request for the first values of a sequence was refused", logkey.Error, answer.failure)
	}
	return answer
}

// briefly is carryOut in a session that ends with it, so that a database keeps none open for its heads (Config.OnDemand).
func (b *Blocks) briefly(ctx context.Context, order headOrder) (answer headAnswer) {
	ctx, cancel := context.WithTimeout(ctx, blocksWait)
	defer cancel()
	b.brief.Lock()
	defer b.brief.Unlock()
	conn, err := b.cfg.Connect(ctx, pgpool.Numbers)
	if err == nil {
		defer localpg.CloseNow(conn)
		answer, err = b.carryOut(ctx, conn, order)
	}
	if err != nil {
		taskAllocate.Failed(b.cfg.Log, err)
	}
	return answer
}

// carryOut makes a request in a transaction of the whole cluster, if there is a reason for it.
func (b *Blocks) carryOut(ctx context.Context, conn *pgx.Conn, order headOrder) (answer headAnswer, err error) {
	if answer.failure = b.cfg.Commits.Refused(); answer.failure != nil {
		return answer, nil
	}
	var drawn bool
	answer.failure, err = b.draw(ctx, conn, &drawn, `SELECT mtm.ask_for_head($1, $2)`, order.seq, string(order.request))
	answer.granted = drawn && answer.failure == nil
	return answer, err
}
