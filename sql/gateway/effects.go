package gateway

import (
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// A PREPARE TRANSACTION that PostgreSQL refuses ends the transaction, and nothing tells beforehand that a function has sent a notification
// or used a foreign server. So the gateway goes by what the transaction's code may have done (routines.go), and holds it open if in doubt.

// maxBlockCalls bounds the names of functions that are remembered for a transaction, and for a session's prepared statements.
const maxBlockCalls = 1000

// remember adds what code calls, and its effects, to kept.
func remember(kept *statement.Code, code statement.Code) {
	kept.Effects |= code.Effects
	for _, name := range code.Calls {
		if len(kept.Calls) < maxBlockCalls && !slices.Contains(kept.Calls, name) {
			kept.Calls = append(kept.Calls, name)
		}
	}
}

// effectsOf is what running st may do.
func (s *session) effectsOf(st *statement.Statement) statement.Effects {
	if !st.ReadsOrWrites() || st.Has(statement.OwnSchema) || st.Timing == statement.Stored {
		return 0
	}
	if st.Kind == statement.DDL && len(st.Body.Calls) == 0 && st.Timing == statement.Direct {
		return st.Body.Effects
	}
	known := s.srv.currentRoutines()
	effects := known.effectsOf(st.Body)
	if st.Timing == statement.Prepared {
		effects |= known.effectsOf(s.stmts.code)
	}
	return effects
}

// noteEffects notes what st, which is about to run, may do to its transaction.
func (s *session) noteEffects(st *statement.Statement) {
	if st.Timing == statement.Stored && st.Kind == statement.Session {
		return // PREPARE: split has remembered its code
	}
	effects := s.effectsOf(st)
	if st.Kind == statement.Savepoint {
		effects = st.Body.Effects
	}
	s.mu.Lock()
	defined := s.tx.block.defined
	s.mu.Unlock()
	if st.ReadsOrWrites() && st.Verb == "" && (defined.Effects != 0 || len(defined.Calls) > 0) { // it may run what the transaction has defined
		effects |= s.srv.currentRoutines().effectsOf(defined)
	}
	known, clusterLocks := s.srv.routines.Load(), s.srv.clusterLocks()
	s.mu.Lock()
	defer s.mu.Unlock()
	b := &s.tx.block
	b.reach.note(known, st)
	if st.Timing == statement.Stored {
		remember(&b.defined, st.Body)
		return
	}
	for _, name := range st.Body.Calls {
		if known.has(name) && len(b.called) < maxBlockCalls && !slices.Contains(b.called, name) {
			b.called = append(b.called, name)
		}
	}
	b.effects |= effects
	if effects&statement.SessionLock != 0 && clusterLocks {
		s.advisory.used.Store(true)
	}
	if effects&(statement.Unlocks|statement.UnlocksAll) != 0 {
		s.advisory.hiddenUnlock.Store(true)
	}
	s.tx.temporary = s.tx.temporary || effects&statement.MakesTemporary != 0
	s.tx.sessionLocks = s.tx.sessionLocks || effects&statement.SessionLock != 0
	if effects&statement.Emits != 0 {
		b.wrote, b.forgot = true, true // so that it is prepared, whatever its locks say
	}
}

// noteTemporary notes what PostgreSQL cannot prepare. LISTEN, UNLISTEN and NOTIFY concern their own transaction only: every pool says UNLISTEN.
func (s *session) noteTemporary(st *statement.Statement) {
	if st.Has(statement.Temporary) {
		s.mu.Lock()
		s.tx.temporary = s.tx.temporary || st.Kind != statement.Session
		s.tx.block.temporary = true
		s.mu.Unlock()
	}
}

// isTemporary reports whether the session may have temporary objects, now or once the statements next have run.
func (s *session) isTemporary(next ...*statement.Statement) bool {
	s.mu.Lock()
	temporary := s.tx.temporary
	s.mu.Unlock()
	return temporary || slices.ContainsFunc(next, func(st *statement.Statement) bool {
		return st != nil && (st.Has(statement.Temporary) && st.Kind != statement.Session || s.effectsOf(st)&statement.MakesTemporary != 0)
	})
}

// mayPrepareAtOnce reports whether PREPARE TRANSACTION may be sent together with st.
func (s *session) mayPrepareAtOnce(st *statement.Statement) bool {
	effects := s.effectsOf(st)
	if effects&takesLock != 0 && s.srv.clusterLocks() { // it may wait for another node
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.tx.unpreparable(effects)
}

// doubtProbe says whether the transaction is to be held open: $1 says so, or it has used one of the relations $2, or written one of $3.
// A serializable one is left to PREPARE, as in openProbe.
const doubtProbe = "SELECT pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.<>) 'serializable' AND ($1::pg_catalog.bool " +
	"OR EXISTS (SELECT FROM pg_catalog.pg_locks l WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() " +
	"AND (l.relation OPERATOR(pg_catalog.=) ANY ($2::pg_catalog.oid[]) " +
	"OR l.relation OPERATOR(pg_catalog.=) ANY ($3::pg_catalog.oid[]) AND l.mode OPERATOR(pg_catalog.<>) ALL ('{AccessShareLock,RowShareLock}'::pg_catalog.text[]))))"

// commitsOpen reports whether the open block is to be committed without a PREPARE: staysOpen, or it may be such a one. failure: it has failed.
func (s *session) commitsOpen() (open bool, failure *mtm.Error, err error) {
	if open, failure, err = s.staysOpen(); open || failure != nil || err != nil {
		return open, failure, err
	}
	s.mu.Lock()
	b := s.tx.block
	s.mu.Unlock()
	if b.ddl {
		b.effects |= s.srv.eventEffects()
	}
	s.mu.Lock()
	doubt := s.tx.unpreparable(b.effects)
	s.mu.Unlock()
	s.commit.called = b.called
	known := s.srv.routines.Load()
	if !doubt && !b.mayHaveTouched(known) {
		return false, nil, nil
	}
	s.resetStep(false)
	s.inject(injDoubt, roleAsk, strconv.FormatBool(doubt), oidArray(known.whenUsed), oidArray(known.whenWritten))
	st, err := s.carry()
	return err == nil && st.err == nil && st.value == "t", st.err, err
}

func oidArray(oids []string) string { return "{" + strings.Join(oids, ",") + "}" }
