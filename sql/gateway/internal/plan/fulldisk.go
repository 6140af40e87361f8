package plan

import (
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Space is what a request does to the free space of a full disk. A wrong guess costs a refusal or some of the node's reserve, and never data.
type Space uint8

// The values. A request has the greatest of its statements'.
const (
	KeepsSpace Space = iota
	// TakesSpace is refused. An application repeats such a statement, and its rows keep their space even if it is rolled back.
	TakesSpace
	// MayFreeSpace is let in. That includes all DDL, whose files are removed if it fails.
	MayFreeSpace
)

// SpaceOf classifies st.
func (s *State) SpaceOf(st Statement) Space {
	switch {
	case st.Kind == statement.FinishPrepared, st.Kind == statement.Local:
		return MayFreeSpace
	case !st.ReadsOrWrites():
		return KeepsSpace
	case st.Kind == statement.DDL, st.isDo(), st.Kind == statement.Write && st.Locks != nil, st.onlyDeletes(), s.Block.DDL:
		return MayFreeSpace
	case st.Kind == statement.Unknown, st.Kind == statement.CopyFrom, st.Has(statement.PlainDML):
		return TakesSpace
	case s.Facts(st.Statement).Commands&statement.Unlisted != 0 || s.riskOf(st)&graph.Unreadable != 0:
		return KeepsSpace // dynamic SQL may drop old partitions, but is too common to be given the whole reserve
	case st.Select == nil && s.riskOf(st)&graph.Modifies != 0:
		return TakesSpace
	}
	return KeepsSpace
}

func (st Statement) onlyDeletes() bool {
	return st.Has(statement.PlainDML) && !graph.Mentions(&st.Body, "insert", "set", "merge") // "update" may belong to a locking clause
}
