package catalog

import (
	"maps"
	"slices"

	"mtm/sql/statement"
)

// Lessons is what the gateway has learned from transactions that PostgreSQL would not prepare, for a reason that no text showed. Each
// concerns certain functions or tables: transactions that use none of them pay nothing for it.
type Lessons struct {
	Suspects []string // functions that such a transaction called; until the catalog changes, those that call them are held open
	Wary     bool     // one sent a notification: so does, from now on, a trigger whose function has the word anywhere
}

// waryEdgesSQL adds those triggers to edgesSQL.
const waryEdgesSQL = ` UNION ALL SELECT 'write', tgrelid::text, relname::text, '', ''
	FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_class c ON c.oid = tgrelid
	WHERE NOT tgisinternal AND tgenabled <> 'D' AND pronamespace IS DISTINCT FROM to_regnamespace('mtm') AND prosrc ~* 'notify'`

// learn adds l to r, which is not shared yet.
func (r *Snapshot) learn(l Lessons) {
	r.lessons.Wary = r.lessons.Wary || l.Wary
	for _, name := range l.Suspects {
		r.effects[object{byCall, name}] |= statement.Unpreparable
		if !slices.Contains(r.lessons.Suspects, name) {
			r.lessons.Suspects = append(slices.Clip(r.lessons.Suspects), name)
		}
	}
}

// Learn shares l with all sessions. A notification has the catalog read again: its trigger may have been made on a direct connection.
func (c *Cache) Learn(l Lessons) {
	if len(l.Suspects) == 0 && !l.Wary {
		return
	}
	for {
		old := c.known.Load()
		learned := *old
		learned.effects = maps.Clone(old.effects)
		learned.learn(l)
		if l.Wary {
			learned.current = func() bool { return false }
		}
		if c.known.CompareAndSwap(old, &learned) {
			return
		}
	}
}
