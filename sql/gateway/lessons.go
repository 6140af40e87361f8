package gateway

import (
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// lessons is what the gateway has learned from transactions that PostgreSQL would not prepare, for a reason that no text showed. Each
// concerns certain functions or tables: transactions that use none of them pay nothing for it.
type lessons struct {
	suspects []string // functions that such a transaction called; until the catalog changes, those that call them are held open
	wary     bool     // one sent a notification: so does, from now on, a trigger whose function has the word anywhere
}

// waryEdgesSQL adds those triggers to edgesSQL.
const waryEdgesSQL = ` UNION ALL SELECT 'write', tgrelid::text, relname::text, '', ''
	FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_class c ON c.oid = tgrelid
	WHERE NOT tgisinternal AND tgenabled <> 'D' AND pronamespace IS DISTINCT FROM to_regnamespace('mtm') AND prosrc ~* 'notify'`

// learn adds l to r, which is not shared yet.
func (r *routines) learn(l lessons) {
	r.lessons.wary = r.lessons.wary || l.wary
	for _, name := range l.suspects {
		r.effects[object{byCall, name}] |= statement.Unpreparable
		if !slices.Contains(r.lessons.suspects, name) {
			r.lessons.suspects = append(slices.Clip(r.lessons.suspects), name)
		}
	}
}

// learn shares l with all sessions. A notification has the catalog read again: its trigger may have been made on a direct connection.
func (s *Server) learn(l lessons) {
	if len(l.suspects) == 0 && !l.wary {
		return
	}
	for {
		old := s.routines.Load()
		learned := *old
		learned.effects = maps.Clone(old.effects)
		learned.learn(l)
		if l.wary {
			learned.current = func() bool { return false }
		}
		if s.routines.CompareAndSwap(old, &learned) {
			return
		}
	}
}

// learnFromRefusal notes that the commit of a transaction failed with e, of class 0A000. The transaction called those functions, and
// answer is that of the statements of injectAccess.
func (s *session) learnFromRefusal(e *mtm.Error, called []string, answer string) {
	var l lessons
	if strings.Contains(e.Msg, "PREPARE") {
		l.suspects = called
	}
	cause := statement.Statement{Flags: statement.Temporary}
	if strings.Contains(e.Msg, "NOTIFY") && s.srv.readsRoutines() {
		if answer == "serializable" || strings.HasPrefix(answer, accessPrefix) { // it is never held open, whatever is known of it
			return
		}
		l.wary, cause.Kind = true, statement.Session // that marks the retry, and not all of the session's later transactions
	}
	s.srv.learn(l)
	s.noteTemporary(&cause)
}
