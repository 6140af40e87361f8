package gateway

import (
	"cmp"
	"slices"

	"mtm/sql/statement"
)

// lockPatches is how the text of st is changed so that its locks hold on all nodes.
func (s *session) lockPatches(st *statement.Statement) []statement.Patch {
	if len(st.Locking) == 0 || !s.srv.clusterLocks() {
		return nil
	}
	return st.Locking
}

// patches is hide together with lockPatches, in the order of the text. It is asked once for each Parse, and for each statement of a Query
// (twice if that is then run in pieces). Positions in errors are mapped back by hidden.position.
func (s *session) patches(st *statement.Statement, hide []statement.Patch) []statement.Patch {
	locks := s.lockPatches(st)
	if len(locks) == 0 {
		return hide
	}
	all := slices.Concat(hide, locks)
	slices.SortStableFunc(all, func(a, b statement.Patch) int { return cmp.Or(a.At-b.At, a.Len-b.Len) }) // an insertion precedes a replacement
	return all
}
