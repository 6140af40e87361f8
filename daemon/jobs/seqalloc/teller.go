package seqalloc

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/process/retry"
)

var taskTell = retry.Task{Failure: "could not report the position of a sequence to the other nodes", Hint: retry.SeePostgres, Level: slog.LevelDebug}

const (
	tellPause    = 10 * time.Millisecond // after the first failure; it doubles
	maxTellPause = time.Second
	tellYouth    = time.Minute // by so much a report is younger than any transaction, so that it loses every conflict
	// tellPatience is how long a report may be undecided, as when DDL on another node blocks it. It has the allocator's session meanwhile. For the
	// sake of distant nodes, it doubles after each failure, up to maxTellPatience.
	tellPatience    = time.Second
	maxTellPatience = 4 * time.Second
	marksKept       = 100_000
)

// Teller tells the other nodes the positions of unstepped sequences, for transactions that have not committed (package schema, untold.sql). One
// transaction serves all requests that have come before it begins. It implements gateway.Teller.
type Teller struct {
	blocks *Blocks
	leads  func() bool
	wake   chan struct{} // has room for one

	// Run owns these.
	marks    map[uint32]string // of the positions that were told
	patience time.Duration

	mu      sync.Mutex
	next    *telling // nil: nothing is asked for
	current *telling // what Run is telling, or nil
}

// telling is a set of requests.
type telling struct {
	sequences map[uint32]bool
	all       bool
	waiting   []chan struct{}
}

// NewTeller makes a Teller that works in the session of blocks. leads reports whether this node is the leader.
func NewTeller(blocks *Blocks, leads func() bool) *Teller {
	return &Teller{blocks: blocks, leads: leads, wake: make(chan struct{}, 1), marks: map[uint32]string{}, patience: tellPatience}
}

// Tell implements gateway.Teller. Nobody waits for a sequence that DDL has locked: its position is told when the lock is free.
func (t *Teller) Tell(sequences []uint32, all bool) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := t.add(sequences, all)
	if len(next.waiting) == 0 {
		next.waiting = append(next.waiting, make(chan struct{}))
	}
	select {
	case t.wake <- struct{}{}:
	default:
	}
	return next.waiting[0]
}

// add extends t.next, and returns it. The caller holds mu.
func (t *Teller) add(sequences []uint32, all bool) *telling {
	if t.next == nil {
		t.next = &telling{sequences: map[uint32]bool{}}
	}
	for _, seq := range sequences {
		t.next.sequences[seq] = true
	}
	t.next.all = t.next.all || all
	return t.next
}

// Flush waits for all requests so far, as their callers do.
func (t *Teller) Flush(ctx context.Context) error {
	t.mu.Lock()
	idle := t.next == nil && t.current == nil
	t.mu.Unlock()
	if idle {
		return nil
	}
	select {
	case <-t.Tell(nil, false):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run serves the requests until ctx ends, and drops those that are left then.
func (t *Teller) Run(ctx context.Context) error {
	defer func() {
		if left := t.begin(); left != nil {
			t.end(left, nil, nil)
		}
	}()
	var again <-chan time.Time
	for pause := tellPause; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.wake:
		case <-again:
		}
		asked := t.begin()
		if asked == nil {
			continue
		}
		locked, err := t.tell(ctx, asked)
		if t.end(asked, locked, err); err == nil && len(locked) == 0 {
			again, pause = nil, tellPause
		} else {
			again, pause = time.After(pause), min(2*pause, maxTellPause)
		}
	}
}

func (t *Teller) begin() *telling {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current, t.next = t.next, nil
	return t.current
}

// end follows an attempt. After a failure its requests are repeated, and their callers go on waiting.
func (t *Teller) end(asked *telling, locked []uint32, failure error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current = nil; failure != nil {
		taskTell.Failed(t.blocks.cfg.Log, failure)
		next := t.add(slices.Collect(maps.Keys(asked.sequences)), asked.all)
		if mtm.SafeToRetry(failure) {
			next.waiting = append(next.waiting, asked.waiting...)
			return
		}
	} else if len(locked) > 0 {
		t.add(locked, false)
	}
	release(asked.waiting)
}

// tell makes one attempt, and returns the sequences that it had to leave out. A node that is not online tells nothing, then or later: the others
// have gone on without it.
func (t *Teller) tell(ctx context.Context, asked *telling) (locked []uint32, _ error) {
	if !asked.all && len(asked.sequences) == 0 || t.blocks.cfg.Commits.Refused() != nil {
		return nil, nil
	}
	var sequences []uint32 // nil: all
	known := map[uint32]string{}
	if asked.all {
		maps.Copy(known, t.marks)
	} else {
		sequences = slices.Collect(maps.Keys(asked.sequences))
	}
	for _, seq := range sequences {
		if mark, ok := t.marks[seq]; ok {
			known[seq] = mark
		}
	}
	commits := yielding{t.blocks.cfg.Commits, t.patience}
	result, err := inSession(ctx, t.blocks, func(ctx context.Context, conn *pgx.Conn) (report, error) {
		return t.commit(ctx, commits, conn, sequences, known)
	})
	if err != nil {
		t.patience = min(2*t.patience, maxTellPatience)
		return nil, err
	}
	t.patience = tellPatience
	if len(t.marks) > marksKept {
		clear(t.marks)
	}
	maps.Copy(t.marks, result.marks)
	return result.locked, nil
}

// report is the result of mtm.tell_untold.
type report struct {
	marks  map[uint32]string
	locked []uint32
}

func (t *Teller) commit(ctx context.Context, commits Commits, conn *pgx.Conn, sequences []uint32, known map[uint32]string) (report, error) {
	r := report{marks: map[uint32]string{}}
	failure, err := commitThrough(ctx, commits, conn, func(tx pgx.Tx) (bool, error) {
		var seq uint32
		var mark *string
		rows, _ := tx.Query(ctx, `SELECT seq, mark FROM mtm.tell_untold($1, $2, $3)`, sequences, known, t.leads())
		_, err := pgx.ForEachRow(rows, []any{&seq, &mark}, func() error {
			if mark == nil {
				r.locked = append(r.locked, seq)
			} else {
				r.marks[seq] = *mark
			}
			return nil
		})
		return len(r.marks) > 0, err
	})
	switch {
	case err != nil: // as when the session was ended for a transaction that it blocked
		return r, &mtm.Error{Code: mtm.CodeSerialization, Msg: err.Error(), Err: err}
	case failure != nil && failure.Code == mtm.CodeQueryCanceled: // by yielding.Wait
		return r, &mtm.Error{Code: mtm.CodeSerialization, Msg: failure.Msg, Err: failure}
	case failure != nil:
		return r, failure
	}
	return r, nil
}

// yielding commits transactions that lose every conflict, and are given up if they stay undecided for patience.
type yielding struct {
	Commits
	patience time.Duration
}

func (y yielding) Permit(ctx context.Context, _ uint64) (mtm.GID, error) {
	return y.Commits.Permit(ctx, uint64(time.Now().Add(tellYouth).UnixMicro()))
}

func (y yielding) Wait(ctx context.Context, gid mtm.GID) *mtm.Error {
	defer time.AfterFunc(y.patience, func() { y.Cancel(gid) }).Stop()
	return y.Commits.Wait(ctx, gid)
}
