package metrics

import "github.com/prometheus/client_golang/prometheus"

// Groups are the metrics of group commit and of commits in one round trip.
type Groups struct {
	Sent, Parts, Resent, OneTrip prometheus.Counter
}

func newGroups(r *prometheus.Registry) *Groups {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		r.MustRegister(c)
		return c
	}
	return &Groups{
		Sent:    counter("mtm_groups_total", "Groups of transactions that this node has sent as one."),
		Parts:   counter("mtm_grouped_transactions_total", "Transactions of this node that were sent in a group."),
		Resent:  counter("mtm_ungrouped_transactions_total", "Transactions of this node that were sent again alone, because their group was taken apart."),
		OneTrip: counter("mtm_one_trip_transactions_total", "Transactions of this node that were sent to be decided in one round trip."),
	}
}
