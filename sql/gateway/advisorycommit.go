package gateway

import (
	"fmt"

	"mtm"
	"mtm/sql/statement"
)

// A transaction carries the advisory locks of its backend to the other nodes, whose appliers take them. That covers calls that the
// gateway cannot redirect (in functions, triggers and DO): of two holders whose transactions overlap, at most one commits. Locks that
// the cluster granted travel too, since the other holder may be such a hidden one.

const takesLock = statement.SessionLock | statement.TransactionLock

// advisoryFootprint emits the backend's advisory locks, but for those in $1, if there are any.
const advisoryFootprint = "SELECT pg_catalog.pg_logical_emit_message(true, '" + mtm.FootprintPrefix + "', pg_catalog.concat($token::pg_catalog.text, ' ', " +
	"pg_catalog.json_build_object('advisory', pg_catalog.json_agg(pg_catalog.json_build_object(" +
	"'classid', classid::pg_catalog.int8, 'objid', objid::pg_catalog.int8, 'objsubid', objsubid, 'mode', mode))))) " +
	"FROM pg_catalog.pg_locks WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND granted AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() " +
	"AND pg_catalog.concat_ws(' ', classid, objid, objsubid, mode) OPERATOR(pg_catalog.<>) ALL ($1::pg_catalog.text[]) " +
	"HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0"

// carryAdvisoryLocks injects advisoryFootprint if the backend may hold an advisory lock.
func (s *session) carryAdvisoryLocks() {
	if !s.srv.clusterLocks() {
		return
	}
	s.mu.Lock()
	b, sessionLocks := s.tx.block, s.tx.sessionLocks
	s.mu.Unlock()
	a := &s.advisory
	triggers := s.srv.routines.Load().locksByRelation && (!a.twoPhase || b.ran)
	if triggers {
		s.inject(injImmediate, rolePrepare) // deferred triggers take their locks now
	}
	if !triggers && b.effects&takesLock == 0 && (a.twoPhase || !sessionLocks && !a.holding.Load()) {
		return
	}
	var except []string
	if a.twoPhase {
		a.mu.Lock()
		for lock, levels := range a.held {
			if levels == levelSession {
				except = append(except, fmt.Sprintf("%d %d %d %s", lock.ClassID, lock.ObjID, lock.ObjSubID, lock.Mode))
			}
		}
		a.mu.Unlock()
	}
	s.inject(injAdvisory, roleOurs, arrayOf(except))
}

// forUserTwoPhase brackets a client's PREPARE TRANSACTION, COMMIT PREPARED or ROLLBACK PREPARED. Session-level locks stay behind then: the
// prepared transaction would keep them on the other nodes after the session has released them, and block the transaction that ends it.
func (s *session) forUserTwoPhase() (done func()) {
	s.advisory.twoPhase = true
	return func() {
		s.advisory.twoPhase = false
		s.releaseEnded(s.status())
	}
}

// anyRelationLocks reports whether writing or using some relation, or DDL, may take an advisory lock.
func (r *routines) anyRelationLocks() bool {
	for o, effects := range r.effects {
		if o.kind != byCall && effects&takesLock != 0 {
			return true
		}
	}
	return false
}

// advisoryEffects is what st may do with advisory locks, while they hold across nodes; and what of that it does by its own calls.
func (s *session) advisoryEffects(st *statement.Statement) (all, direct statement.Effects) {
	if st == nil || !s.srv.clusterLocks() {
		return 0, 0
	}
	all = s.effectsOf(st) & statement.AdvisoryEffects
	direct = st.Body.Effects
	if st.Timing == statement.Prepared {
		direct |= s.stmts.code.Effects
	}
	return all, direct & all
}

// changesSessionLocks reports whether running st twice could leave a session-level lock counted twice, or release one too many.
// A function that both locks and unlocks is taken to leave nothing behind.
func (s *session) changesSessionLocks(st *statement.Statement) bool {
	const both = statement.SessionLock | statement.Unlocks
	all, direct := s.advisoryEffects(st)
	return direct&both != 0 || all&both != 0 && all&both != both
}
