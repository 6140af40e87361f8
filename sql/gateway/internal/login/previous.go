package login

import "mtm/internal/contract/seqhead"

// This file keeps sessions from making deals of sequences while a node runs release 0.7.0, which takes none.

// allowDeals lets the session of st make deals, if all nodes take them.
func (g *Gate) allowDeals(st *startup, values settings) {
	if g.Deals() {
		values[settingHeads], st.params = seqhead.Bounded, append(st.params, [2]string{string(settingHeads), seqhead.Bounded})
	}
}
