package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

const (
	// minRecentEntries is how many of the latest commits and rollbacks, at least, are remembered in order to detect prepared
	// transactions that were ended by hand.
	minRecentEntries = 1 << 14
	// maxUnasked is how many commits and rollbacks of prepared transactions that mtmd did not order are persisted, so that the next mtmd process can
	// compare them with the cluster's outcome.
	maxUnasked  = 256
	unaskedKey  = "ended_unasked"
	settleEvery = 250 * time.Millisecond
)

// State is durable storage for small values; the journal implements it.
type State interface {
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// Ledger detects prepared transactions that were ended by hand. It compares the commits and rollbacks that the state machine orders with those in
// PostgreSQL's WAL, during one run of mtmd. It is safe for concurrent use.
type Ledger struct {
	state    State
	incident func(text string)
	log      *slog.Logger
	// wake, of capacity 1, signals the Ledger's goroutine (Run) that there is news of prepared transactions that may have been ended by hand: one
	// to report to the operator, to look for in the WAL, or to save for the next startup.
	wake chan struct{}

	recovered atomic.Uint64 // recovered is the position of the last missed transaction that PostgreSQL has committed durably.

	mu sync.Mutex
	// last is the LSN of the newest COMMIT or ROLLBACK PREPARED seen in the WAL: [false] for the main (home) database, [true] for the others. A
	// restarted replication stream repeats older ones, which are skipped.
	last map[bool]mtm.LSN
	// ordered holds how the state machine has recently told PostgreSQL to end each prepared transaction: true to commit, false to roll back.
	ordered recent[bool]
	// committed holds those of ordered whose COMMIT PREPARED has returned.
	committed recent[struct{}]
	// ends holds the recent ROLLBACK PREPARED records in the WAL, and the COMMIT PREPARED records that mtmd did not order. They are kept to be
	// compared with the cluster's outcome.
	ends recent[mtm.Ended]
	// missing holds the transactions that PostgreSQL no longer had prepared when mtmd went to commit them, with the end of the WAL at that time.
	// Once decoding gets there, the WAL shows whether somebody rolled them back by hand.
	missing map[mtm.GID]mtm.LSN
	// suspects holds this node's transactions that PostgreSQL committed before this startup, but of which mtmd's own log (the journal) has no record.
	// If decoding shows that one changed replicated data, the other nodes lack those changes, and the operator is told that it was committed by hand.
	suspects map[mtm.GID]bool
	unasked  []mtm.Ended
	unsaved  bool
	// findings describe the prepared transactions that were ended by hand against the cluster's outcome, and are yet to be reported as incidents.
	findings []string
}

// NewLedger returns a detector of prepared transactions that were committed or rolled back by hand, which it reports by calling
// incident. It starts no goroutine.
func NewLedger(state State, incident func(text string), log *slog.Logger) *Ledger {
	return &Ledger{
		state: state, incident: incident, log: log, wake: make(chan struct{}, 1),
		last: map[bool]mtm.LSN{}, missing: map[mtm.GID]mtm.LSN{}, suspects: map[mtm.GID]bool{},
	}
}

// Ordered records that mtmd is about to commit or roll back the prepared transaction gid. Call it first, or the WAL record may be mistaken for a
// command run by hand. A rollback is not always final: this node may apply gid again, for example while it catches up.
func (l *Ledger) Ordered(gid mtm.GID, commit bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e, is := l.ends.get(gid); is && e.Commit {
		l.ends.remove(gid)
		if !commit {
			l.reportContradiction(e)
		}
		return
	}
	if was, _ := l.ordered.get(gid); !was {
		l.ordered.put(gid, commit)
	}
}

// Recovers records that this node, catching up on missed commits, is about to commit transaction gid. It forgets any earlier order to roll gid back
// here, which only discarded a local attempt to apply it, so that the commit is not mistaken for one made by hand.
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
		l.reportContradiction(e)
	// The WAL shows a commit that mtmd ordered, so nothing was done by hand. Keep gid's entry in l.ordered: lagging decoding may deliver the PREPARE
	// again, and the state machine then orders a needless rollback, which must not be taken for the transaction's outcome.
	case e.Commit && ordered:
		l.ends.remove(e.GID)
	default:
		l.ends.put(e.GID, e)
	}
	// Persist a COMMIT or ROLLBACK PREPARED that mtmd did not order, to check it against the cluster's outcome even if that becomes known only after a
	// restart. The replication slot will not deliver it again.
	if !ordered && !e.User {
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

// Captured is called when decoding shows that this node's transaction gid changed replicated data. If gid was committed before this startup without a
// journal record, the other nodes lack those changes, and Captured reports that to the operator.
func (l *Ledger) Captured(gid mtm.GID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.suspects[gid] {
		delete(l.suspects, gid)
		l.reportContradiction(mtm.Ended{GID: gid, Commit: true})
	}
}

// reportContradiction takes e, a COMMIT or ROLLBACK PREPARED found in the WAL that is the opposite of what the cluster decided for that
// transaction. It queues a report to the operator that this node's data differs, which Run delivers. The caller holds l.mu.
func (l *Ledger) reportContradiction(e mtm.Ended) {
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

// Run warns the operator of prepared transactions that somebody committed by hand although the cluster aborted them, or the reverse. It also saves the
// COMMIT and ROLLBACK PREPARED records that mtmd did not order, for the next startup to check, so that no other method waits for the disk. Run ends
// with ctx. decoded returns how far the WAL has been read for such records.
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

// settle checks whether the transactions that were no longer prepared when mtmd went to commit them were rolled back by hand, as far as the WAL is
// decoded. It reports all findings to the operator. It also saves the commits and rollbacks that mtmd did not order, since the cluster's outcome
// may become known only after a restart. It returns true if a check still waits for decoding.
func (l *Ledger) settle(decoded mtm.LSN) (waits bool) {
	l.mu.Lock()
	for gid, at := range l.missing {
		// mtmd's COMMIT PREPARED found gid missing when the WAL ended at position at. If the last record for gid before that is a rollback, somebody
		// ran it by hand. Wait until the WAL is decoded that far: a rollback seen earlier may be mtmd's own, of an earlier attempt to apply gid.
		if at > decoded {
			continue
		}
		delete(l.missing, gid)
		if e, is := l.ends.get(gid); is && !e.Commit {
			l.reportContradiction(e)
		}
	}
	var unasked []byte
	if l.unsaved {
		unasked, _ = json.Marshal(l.unasked) // Marshal cannot fail, because the records hold only numbers and booleans.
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

// recent is a bounded map that keeps at least the newest minRecentEntries entries, and at most twice as many. The zero value is ready to use.
type recent[V any] struct{ newer, older map[mtm.GID]V }

func (r *recent[V]) get(gid mtm.GID) (V, bool) {
	if v, is := r.newer[gid]; is {
		return v, true
	}
	v, is := r.older[gid]
	return v, is
}

func (r *recent[V]) put(gid mtm.GID, v V) {
	if r.newer == nil || len(r.newer) >= minRecentEntries {
		r.newer, r.older = map[mtm.GID]V{}, r.newer
	}
	r.newer[gid] = v
}

func (r *recent[V]) remove(gid mtm.GID) {
	delete(r.newer, gid)
	delete(r.older, gid)
}
