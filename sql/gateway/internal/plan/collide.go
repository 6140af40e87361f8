package plan

import (
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// MayCollide reports whether st may change or lock a row, insert a key, or draw a value, that another node needs too. Such a statement waits
// for its node's turn. A wrong false costs a serialization failure, and a wrong true a wait, so what is unknown may collide, unless it only reads.
func (s *State) MayCollide(st Statement) bool {
	switch {
	case s.Block.ReadOnly:
		return false
	case st.Statement == LargeCall.Statement:
		return st.changesLarge
	case st.Kind == statement.Unknown, st.hasClause():
		return true
	case !st.usesRows():
		return false
	case st.Has(statement.Lasting): // FETCH and MOVE run their cursor's query
		return s.Block.ran.cursorCollides
	case s.drawsShared(st):
		return true
	}
	risk, ownCode := s.riskOf(st), false
	for _, kept := range []*keptCode{&s.private.stored, &s.Block.defined} {
		// It is not known which statements run the code that the cached catalog lacks.
		if kept.any && graph.Mentions(&kept.code, codeWords...) {
			if ownCode = true; kept.code.Effects&statement.Obscure != 0 || s.Node.Catalog.Risk(&kept.code)&graph.Collides != 0 {
				return true
			}
		}
	}
	switch {
	case risk&graph.Collides != 0:
		return true
	case risk&graph.Unreadable != 0 && (risk&graph.Modifies != 0 || st.MayCall() || st.isDo()):
		return true
	case risk&graph.Modifies != 0 && s.Block.DDL: // the cached catalog lacks the block's keys and triggers
		return true
	case risk&graph.Uncataloged != 0:
		return ownCode || !s.Node.Catalog.Follows() || !s.IsTemporary(st.Statement)
	}
	return s.writesUnseen(st)
}

// MayCollide is that of the State, with what the features know of the statement.
func (p *Plan) MayCollide() bool { return p.Locking || p.State.MayCollide(p.Statement) }

// codeWords has a keyword of each statement that defines code through which another statement may write or lock.
var codeWords = []string{"function", "procedure", "rule", "trigger", "view"}

// usesRows reports whether st runs a query or a routine now, and does not rely on table locks as DDL and TRUNCATE do.
func (st Statement) usesRows() bool {
	switch st.Kind {
	case statement.Read, statement.Write, statement.CopyFrom:
		return st.Locks == nil || st.isDo()
	case statement.TempDDL:
		return st.Timing != statement.Stored
	}
	return st.Kind == statement.DDL && st.isDo()
}

// riskOf returns the findings about st and all that it reaches in the cached catalog.
func (s *State) riskOf(st Statement) graph.Risk {
	known, code := s.Node.Catalog, st.Body
	if st.Kind == statement.Read { // these follow a plain EXPLAIN, or a column that is called update; a cursor's clause is a flag too
		code.Written, code.Changed, code.Effects = nil, nil, code.Effects&^statement.LocksRows
	}
	risk := known.Risk(&code)
	for _, oid := range st.Types {
		risk |= known.Reach(graph.Node{Kind: graph.Type, OID: oid}).Risk
	}
	if st.Timing != statement.Prepared || st.Query == nil {
		return risk
	}
	if prepared := s.private.prepared[st.Query.Executes]; prepared != nil {
		return risk | known.Risk(prepared)
	}
	if !graph.Mentions(&code, "select") { // otherwise "execute" is a column
		risk |= graph.Collides
	}
	return risk
}

// writesUnseen reports whether st is a CALL, or a read that needs a writable transaction, although none of its known code has any effect.
// Statement.Wrote alone says little: Way sets it in advance for every read that calls a volatile or unreadable function.
func (s *State) writesUnseen(st Statement) bool {
	if !st.Wrote() && (!st.MayCall() || st.isDo()) {
		return false
	}
	facts := s.Facts(st.Statement)
	return facts.All() == 0 && facts.Session == 0 && !facts.Refused
}

// noteCursor records whether st, which is about to run, declares a cursor whose query may collide.
func (s *State) noteCursor(st Statement) {
	if st.Kind == statement.Read && st.Query != nil && st.Query.Stored != "" && s.MayCollide(st) {
		s.Block.ran.cursorCollides = true
	}
}

// maxPrepared bounds privateCode.prepared. The EXECUTE of any further statement may collide.
const maxPrepared = 1000

// notePrepared records the code of a PREPARE by its name. It adds to an earlier one of that name, which stays if this one fails.
func (p *privateCode) notePrepared(st *statement.Statement) {
	if p.prepared == nil {
		p.prepared = map[string]*statement.Code{}
	}
	if p.prepared[st.Prepares] == nil && st.Prepares != "" && len(p.prepared) < maxPrepared {
		p.prepared[st.Prepares] = &statement.Code{}
	}
	if code := p.prepared[st.Prepares]; code != nil {
		remember(code, st.Body)
	}
}
