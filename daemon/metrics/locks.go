package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/coordinator/turns"
)

// LockWait is what a session waits for in the cluster.
type LockWait string

// The values of the label kind.
const (
	WaitAdvisory    LockWait = "advisory"    // the lock manager's grant of an advisory lock
	WaitTable       LockWait = "table"       // … of a table
	WaitRow         LockWait = "row"         // … of a row
	WaitReservation LockWait = "reservation" // table locks in the other members' PostgreSQL
	WaitIndex       LockWait = "index"       // the members' concurrent build or drop of an index
	WaitRetry       LockWait = "retry"       // the end of long work that its statement lost against
	WaitTurn        LockWait = "turn"        // its node's turn at writing
)

var (
	lockWaits = DeclareHistogram("mtm_lock_wait_seconds",
		"The waits of this node's sessions for other nodes, with any result. `advisory`, `row` and `table`: for a cluster-wide lock, not "+
			"counting attempts that do not wait. `reservation`: for peers to lock a table. `index`: for a concurrent index build or drop. `retry`: "+
			"after a lost conflict, for the winner (such as a migration) to end, so that the statement can run again. `turn`: for this node's turn at writing.", "kind")
	lockWaiters = DeclareGauge("mtm_lock_waiters",
		"Sessions of this node that are waiting for a lock across nodes, with the kinds of `mtm_lock_wait_seconds`.", "kind")
	deadlocks = DeclareCounter("mtm_deadlocks_total",
		"Deadlocks across nodes in which a session of this node was aborted.")
	lockSessionsLost = DeclareCounter("mtm_lock_sessions_lost_total",
		"Sessions that this node ended because it had lost their cluster-wide locks.")
	turnsTaken = DeclareCounter("mtm_turns_total",
		"Transactions of this node that asked for its turn at writing. `alone`: no other node had the turn. `shared`: the nodes shared it. "+
			"`overdue` and `unavailable`: the transaction ran without it. `lapsed`: it had the turn, and gave it up before its end.", "result")
	turnHandovers = DeclareCounter("mtm_turn_handovers_total", "Times that this node has given up its turn at writing.")
)

// Locks are the metrics of cluster-wide locks.
type Locks struct {
	waits     *prometheus.HistogramVec
	waiting   *prometheus.GaugeVec
	Deadlocks prometheus.Counter
	Lost      prometheus.Counter
	Handovers prometheus.Counter
	turns     map[turns.Standing]prometheus.Counter
}

func newLocks(r *prometheus.Registry) *Locks {
	l := &Locks{
		waits:     lockWaits.NewVec(prometheus.ExponentialBuckets(250e-6, 4, 11)),
		waiting:   lockWaiters.NewVec(),
		Deadlocks: deadlocks.New(),
		Lost:      lockSessionsLost.New(),
		Handovers: turnHandovers.New(),
		turns:     map[turns.Standing]prometheus.Counter{},
	}
	taken := turnsTaken.NewVec()
	for _, result := range []turns.Standing{turns.Alone, turns.Shared, turns.Lapsed, turns.Overdue, turns.Unavailable} {
		l.turns[result] = taken.WithLabelValues(result.String())
	}
	for _, kind := range []LockWait{WaitAdvisory, WaitTable, WaitRow, WaitReservation, WaitIndex, WaitRetry, WaitTurn} { // so that they are listed from the start
		l.waits.WithLabelValues(string(kind))
		l.waiting.WithLabelValues(string(kind))
	}
	r.MustRegister(l.waits, l.waiting, l.Deadlocks, l.Lost, l.Handovers, taken)
	return l
}

// Wait counts a wait that begins now, and ends when done is called.
func (l *Locks) Wait(kind LockWait) (done func()) {
	began, waiting := time.Now(), l.waiting.WithLabelValues(string(kind))
	waiting.Inc()
	return func() {
		waiting.Dec()
		l.waits.WithLabelValues(string(kind)).Observe(time.Since(began).Seconds())
	}
}

// Turn counts a request for the turn by its result.
func (l *Locks) Turn(result turns.Standing) { l.turns[result].Inc() }
