package gateway

import (
	"cmp"
	"slices"

	"mtm/sql/statement"
)

// lockPatches is how the text of st is changed so that its locks hold on all nodes. text is what st was found in.
// A feature that depends on the session or the catalog appends its patches here, and gives the statement a non-nil Locking, so that the
// cache keeps its positions.
func (s *session) lockPatches(st *statement.Statement, text string) []statement.Patch {
	if st.Locking == nil || !s.srv.clusterLocks() {
		return nil
	}
	var patches []statement.Patch
	patches = append(patches, st.Locking...)
	patches = append(patches, s.rowPatches(st, text)...)
	return patches
}

// patches is hide together with lockPatches, in the order of the text. It is asked once for each Parse, and for each statement of a Query
// (twice if that is then run in pieces). Positions in errors are mapped back by hidden.position.
func (s *session) patches(st *statement.Statement, text string, hide []statement.Patch) []statement.Patch {
	locks := s.lockPatches(st, text)
	if len(locks) == 0 {
		return hide
	}
	all := slices.Concat(hide, locks)
	slices.SortStableFunc(all, func(a, b statement.Patch) int { return cmp.Or(a.At-b.At, a.Len-b.Len) }) // an insertion precedes a replacement
	return all
}
