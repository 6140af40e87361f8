package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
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
)

// Locks are the metrics of cluster-wide locks.
type Locks struct {
	waits     *prometheus.HistogramVec
	waiting   *prometheus.GaugeVec
	Deadlocks prometheus.Counter
	Lost      prometheus.Counter
}

func newLocks(r *prometheus.Registry) *Locks {
	l := &Locks{
		waits: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "mtm_lock_wait_seconds", Help: "Time that sessions of this node waited for locks across nodes, with any outcome.",
			Buckets: prometheus.ExponentialBuckets(250e-6, 4, 11),
		}, []string{"kind"}),
		waiting: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "mtm_lock_waiters", Help: "Sessions of this node that are waiting for a lock across nodes.",
		}, []string{"kind"}),
		Deadlocks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_deadlocks_total", Help: "Deadlocks across nodes whose victim was a session of this node.",
		}),
		Lost: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_lock_sessions_lost_total", Help: "Sessions that were ended because this node lost their cluster-wide locks.",
		}),
	}
	for _, kind := range []LockWait{WaitAdvisory, WaitTable, WaitRow, WaitReservation, WaitIndex, WaitRetry} { // so that they are listed from the start
		l.waits.WithLabelValues(string(kind))
		l.waiting.WithLabelValues(string(kind))
	}
	r.MustRegister(l.waits, l.waiting, l.Deadlocks, l.Lost)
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
