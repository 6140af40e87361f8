package seqalloc

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/proto/mtmpb"
)

// Before a statement may draw from a sequence whose head this node waits for, the node asks the others, and the owner hands the head over
// (package schema, heads.sql). That only avoids a gap: no value's uniqueness depends on anything in this file.

const (
	headsKept  = 100_000          // sequences that are remembered, at most
	headsAsked = 256              // sequences in one request, and so in one transaction
	headWait   = 10 * time.Second // how long a statement waits for heads, as for a bulk load on their owner
	headPause  = 10 * time.Second // until the node asks again for one that it did not get
	maxMoves   = 32               // a head then ends: nodes would else take turns for ever, even if none draws
	perMove    = 4                // so many sequences in one request count as a move
	// crowdedMove is what a move counts for while writers of this node wait for the turn. They are likely to want the head back at once, and each move
	// costs all of them the time of a DDL statement.
	crowdedMove = maxMoves / 2
)

// Heads is both ends of the calls HandOverHeads and ReadReturned.
type Heads struct {
	Blocks *Blocks
	Status func() *coordinator.Status
	Fresh  func(context.Context) error // waits until this node has the acknowledged commits
	Dial   admin.Dialer
	Queued func() bool // a writer of this node waits for the database's turn

	giving sync.Mutex // held during a handover
	mu     sync.Mutex
	known  map[uint32]*head
}

// head is what this node remembers of a sequence.
type head struct {
	users  int           // the transactions that may be about to draw
	asking chan struct{} // closed when the node has asked; nil unless it is asking
	moving chan struct{} // closed when it has given the head away; nil unless it is doing so
	moved  bool          // it has done so since it last asked, whatever the cache of the catalog says

	asked uint32    // the file for which it has asked
	again time.Time // when to ask again for that; zero: never

	gained uint32 // the file with which it became the owner by asking
	moves  uint32 // how often the head had moved by then
}

func (h *head) settled(as seqhead.Head) bool {
	return !h.moved && (!as.Parked || h.asked == as.File && (h.again.IsZero() || time.Now().Before(h.again)))
}

// Spent reports that this node has found nothing to wait for in a parked sequence, and never will. It does not block.
func (hs *Heads) Spent(as seqhead.Head) bool {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.known[as.Sequence]
	return h != nil && as.Parked && h.settled(as) && h.again.IsZero() && h.gained == 0
}

// Use returns when this node owns the heads, or they have ended, or neither can be had. Until release is called, it gives none of them to another node.
func (hs *Heads) Use(ctx context.Context, heads []seqhead.Head) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, headWait)
	defer cancel()
	used := hs.pin(heads)
	for ctx.Err() == nil {
		wanted, other := hs.choose(heads, used)
		if other != nil {
			select {
			case <-other:
			case <-ctx.Done():
			}
			continue
		}
		if len(wanted) == 0 {
			break
		}
		found, moves := hs.ask(ctx, wanted)
		hs.noteAsked(wanted, found, moves)
	}
	return func() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		for _, h := range used {
			h.users--
		}
	}
}

func (hs *Heads) pin(heads []seqhead.Head) (used []*head) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, as := range heads {
		h := hs.of(as.Sequence)
		h.users++
		used = append(used, h)
	}
	return used
}

// of returns what is remembered of a sequence. The caller holds mu.
func (hs *Heads) of(seq uint32) *head {
	if hs.known[seq] == nil {
		if hs.known == nil || len(hs.known) >= headsKept {
			hs.known = map[uint32]*head{}
		}
		hs.known[seq] = &head{}
	}
	return hs.known[seq]
}

// want is a head for which the caller of choose must ask.
type want struct {
	seqhead.Head
	*head
}

// choose returns the heads to ask for, or else a channel that is closed when another goroutine is done with one of them.
func (hs *Heads) choose(heads []seqhead.Head, used []*head) (wanted []want, other <-chan struct{}) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for i, h := range used {
		switch {
		case h.moving != nil:
			return nil, h.moving
		case h.asking != nil:
			return nil, h.asking
		case !h.settled(heads[i]) && len(wanted) < headsAsked:
			wanted = append(wanted, want{heads[i], h})
		}
	}
	done := make(chan struct{})
	for _, w := range wanted {
		w.asking = done
	}
	return wanted, nil
}

// noteAsked ends what choose has begun. found is nil if PostgreSQL did not answer.
func (hs *Heads) noteAsked(wanted []want, found map[uint32]role, moves uint32) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	close(wanted[0].asking)
	for _, w := range wanted {
		*w.head = head{users: w.users, moving: w.moving, asked: w.File}
		if r, has := found[w.Sequence]; r.Owned {
			w.gained, w.moves = r.File, moves
		} else if has || found == nil {
			w.again = time.Now().Add(headPause)
		}
	}
}

// role is a row of mtm.heads.
type role struct {
	Sequence uint32
	Name     string
	File     uint32
	Owned    bool
}

func (hs *Heads) roles(ctx context.Context, query string, argument pgx.NamedArgs) (roles []role, err error) {
	if err := hs.Fresh(ctx); err != nil {
		return nil, err
	}
	return inSession(ctx, hs.Blocks, func(ctx context.Context, conn *pgx.Conn) ([]role, error) {
		rows, _ := conn.Query(ctx, query, argument)
		return pgx.CollectRows(rows, pgx.RowToStructByPos[role])
	})
}

// ask calls the other nodes until this one waits for none of the heads, or cannot get them. A head may move between the calls of one round,
// so it takes two to know that its owner is away.
func (hs *Heads) ask(ctx context.Context, wanted []want) (found map[uint32]role, moves uint32) {
	var seqs []uint32
	for _, w := range wanted {
		seqs = append(seqs, w.Sequence)
	}
	for tries, cause := 2, "no node that answers is counting"; ; {
		roles, err := hs.roles(ctx, "SELECT * FROM mtm.heads(@seqs)", pgx.NamedArgs{"seqs": seqs})
		if err != nil {
			taskAllocate.Failed(hs.Blocks.cfg.Log, err)
			return nil, 0
		}
		found = map[uint32]role{}
		request := &mtmpb.HeadsRequest{}
		for _, r := range roles {
			if found[r.Sequence] = r; !r.Owned {
				request.Sequences = append(request.Sequences, []byte(r.Name))
			}
		}
		if len(request.Sequences) == 0 {
			return found, moves
		} else if tries <= 0 {
			hs.Blocks.cfg.Log.Info("could not take over the first values of a sequence, which leaves a gap",
				"sequence", string(request.Sequences[0]), "cause", cause)
			return found, moves
		}
		answers := callOthers(ctx, hs, admin.HandOverHeads, request)
		said := func(outcome mtmpb.HeadsAnswer_Outcome) bool {
			return slices.ContainsFunc(answers, func(a *mtmpb.HeadsAnswer) bool { return a.GetOutcome() == outcome })
		}
		for _, a := range answers {
			moves = max(moves, a.GetMoves())
		}
		switch {
		case said(mtmpb.HeadsAnswer_DEALT), said(mtmpb.HeadsAnswer_DRAWING):
		case said(mtmpb.HeadsAnswer_HOLDING):
			tries, cause = 0, "a transaction on the counting node holds it"
		default:
			tries--
		}
	}
}

// callOthers calls the other configured nodes. It has nil for one that does not answer.
func callOthers[A any](ctx context.Context, hs *Heads, call func(context.Context, *admin.Conn, *mtmpb.HeadsRequest) (*A, error), request *mtmpb.HeadsRequest) []*A {
	st := hs.Status()
	if st == nil {
		return nil
	}
	return admin.Each(st.Generation.Configured.Without(st.ID), func(node mtm.NodeID) (answer *A) {
		err := hs.Dial.CallWhile(ctx, node, func() error { return admin.Present(hs.Status(), node) }, func(ctx context.Context, conn *admin.Conn) (err error) {
			answer, err = call(ctx, conn, request)
			return err
		})
		if err != nil {
			hs.Blocks.cfg.Log.Debug("could not ask a node about a sequence", logkey.Node, node, logkey.Error, err)
		}
		return answer
	})
}
