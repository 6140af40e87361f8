package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"mtm"
	"mtm/internal/node/logkey"
)

const (
	remembered  = 1 << 14 // entries of each kind that a Ledger keeps, at least
	maxUnasked  = 256     // ends that are stored for the next start
	unaskedKey  = "ended_unasked"
	settleEvery = 250 * time.Millisecond
)

// State is durable storage for small values; the journal implements it.
type State interface {
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// Ledger compares what the state machine orders with what PostgreSQL does, for one incarnation. It is safe for concurrent use.
type Ledger struct {
	state    State
	incident func(text string)
	log      *slog.Logger
	wake     chan struct{} // capacity 1: Run has work

	mu       sync.Mutex
	last     map[bool]mtm.LSN    // of the newest end, by mtm.Ended.Elsewhere; a stream that restarts repeats older ones
	ordered  recent[bool]        // whether to commit
	ends     recent[mtm.Ended]   // rollbacks, and commits that were not ordered
	missing  map[mtm.GID]mtm.LSN // ordered to commit, and found not prepared when the WAL ended there
	suspects map[mtm.GID]bool    // own, and committed before this start without the journal knowing them
	unasked  []mtm.Ended
	unsaved  bool
	findings []string // incidents that Run has yet to report
}

// NewLedger makes a Ledger that reports to incident. It starts no goroutine.
func NewLedger(state State, incident func(text string), log *slog.Logger) *Ledger {
	return &Ledger{
		state: state, incident: incident, log: log, wake: make(chan struct{}, 1),
		last: map[bool]mtm.LSN{}, missing: map[mtm.GID]mtm.LSN{}, suspects: map[mtm.GID]bool{},
	}
}

// Ordered is told of each order to end a transaction, before it is carried out. A rollback may precede another try of an apply.
func (l *Ledger) Ordered(gid mtm.GID, commit bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e, is := l.ends.get(gid); is && e.Commit {
		l.ends.remove(gid)
		if !commit {
			l.contradicts(e)
		}
		return
	}
	if was, _ := l.ordered.get(gid); !was {
		l.ordered.put(gid, commit)
	}
}

// Recovers is told of each transaction that recovery commits. An order to roll back what this node held of it was not its outcome.
func (l *Ledger) Recovers(gid mtm.GID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ordered.remove(gid)
}

// Ended implements logrep.Config.Ended.
func (l *Ledger) Ended(e mtm.Ended) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.LSN <= l.last[e.Elsewhere] || e.User && !e.Commit {
		return
	}
	l.last[e.Elsewhere] = e.LSN
	commit, ordered := l.ordered.get(e.GID)
	switch {
	case e.Commit && ordered && !commit:
		l.contradicts(e)
	case e.Commit && ordered: // the order stays: a capture that is behind the log may yet repeat the PREPARE, and have a rollback ordered
		l.ends.remove(e.GID)
	default:
		l.ends.put(e.GID, e)
	}
	if !ordered && !e.User { // the slot will not tell the next incarnation, which may be the one to learn the outcome
		l.unasked, l.unsaved = append(l.unasked[max(len(l.unasked)+1-maxUnasked, 0):], e), true
		l.signal()
	}
}

// Missing implements logrep.Config.Missing.
func (l *Ledger) Missing(gid mtm.GID, at mtm.LSN) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.missing[gid] = at
	l.signal()
}

// Captured is told of each own transaction with changes that the slot delivers.
func (l *Ledger) Captured(gid mtm.GID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.suspects[gid] {
		delete(l.suspects, gid)
		l.contradicts(mtm.Ended{GID: gid, Commit: true})
	}
}

// contradicts has Run report that the cluster's outcome is the opposite of e; mu is held.
func (l *Ledger) contradicts(e mtm.Ended) {
	text := fmt.Sprintf("prepared transaction %s was rolled back on a direct connection, but the cluster committed it: this node lacks its changes", e.Name())
	if e.Commit {
		text = fmt.Sprintf("prepared transaction %s was committed on a direct connection, but not by the cluster: its changes are on this node only", e.Name())
	}
	l.findings = append(l.findings, text)
	l.signal()
}

func (l *Ledger) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Run reports and stores what the other methods found, so that they never wait for the disk, until ctx ends. decoded is how far Ended
// has been told.
func (l *Ledger) Run(ctx context.Context, decoded func() mtm.LSN) error {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			l.settle(decoded())
			return ctx.Err()
		case <-l.wake:
		case <-again:
		}
		if again = nil; l.settle(decoded()) {
			again = time.After(settleEvery)
		}
	}
}

// settle reports whether a missing transaction still waits for the decoder.
func (l *Ledger) settle(decoded mtm.LSN) (waits bool) {
	l.mu.Lock()
	for gid, at := range l.missing {
		if at > decoded { // a rollback that is known by now may be that of an earlier try
			continue
		}
		delete(l.missing, gid)
		if e, is := l.ends.get(gid); is && !e.Commit {
			l.contradicts(e)
		}
	}
	var unasked []byte
	if l.unsaved {
		unasked, _ = json.Marshal(l.unasked) // numbers and booleans always encode
	}
	findings, waits := l.findings, len(l.missing) > 0
	l.findings, l.unsaved = nil, false
	l.mu.Unlock()
	for _, text := range findings {
		l.incident(text)
	}
	if unasked != nil {
		if err := l.state.Put(unaskedKey, unasked); err != nil {
			l.log.Warn("could not store which prepared transactions were ended without an order", logkey.Error, err)
		}
	}
	return waits
}

// recent is a map that keeps at least the newest entries, and at most twice as many. The zero value is ready to use.
type recent[V any] struct{ newer, older map[mtm.GID]V }

func (r *recent[V]) get(gid mtm.GID) (V, bool) {
	if v, is := r.newer[gid]; is {
		return v, true
	}
	v, is := r.older[gid]
	return v, is
}

func (r *recent[V]) put(gid mtm.GID, v V) {
	if r.newer == nil || len(r.newer) >= remembered {
		r.newer, r.older = map[mtm.GID]V{}, r.newer
	}
	r.newer[gid] = v
}

func (r *recent[V]) remove(gid mtm.GID) {
	delete(r.newer, gid)
	delete(r.older, gid)
}
