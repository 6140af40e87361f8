package plan

import "mtm/sql/statement"

// MayCollide reports whether st may change or lock a row, or insert a key, that a transaction on another node needs too. Such a statement waits
// for its node's turn.
func (s *State) MayCollide(st Statement) bool {
	return st.Kind == statement.Write || st.Kind == statement.CopyFrom || st.Kind == statement.Read && st.Wrote()
}
