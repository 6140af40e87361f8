package metrics

import "github.com/prometheus/client_golang/prometheus"

var (
	groupsSent = DeclareCounter("mtm_groups_total",
		"[Groups](glossary.md#group) of two or more transactions that this node has sent.")
	groupParts = DeclareCounter("mtm_grouped_transactions_total",
		"Transactions that this node has sent in a group of two or more.")
	groupResent = DeclareCounter("mtm_ungrouped_transactions_total",
		"Transactions that this node sent a second time, because their group was split, for example by a conflict, or because a peer failed "+
			"during the commit.")
	oneTrip = DeclareCounter("mtm_one_trip_transactions_total",
		"Transactions that this node has sent to be decided in one round trip instead of two. Only clusters of two or three nodes do that.")
)

// Groups are the metrics of group commit and of commits in one round trip.
type Groups struct {
	Sent, Parts, Resent, OneTrip prometheus.Counter
}

func newGroups(r *prometheus.Registry) *Groups {
	g := &Groups{Sent: groupsSent.New(), Parts: groupParts.New(), Resent: groupResent.New(), OneTrip: oneTrip.New()}
	r.MustRegister(g.Sent, g.Parts, g.Resent, g.OneTrip)
	return g
}
