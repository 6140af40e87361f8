package plan

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// PREPARE TRANSACTION keeps a transaction's SETs, also if the cluster then aborts it. So the gateway sets them back. PostgreSQL does not list
// an application's own settings, so it goes by the names in the code, and reads their values after each transaction that may have changed
// them. A transaction for which that is not enough is held open, where a rollback undoes all. If it cannot be, its failure ends the session.

// maxSettings bounds the settings of a session whose values are kept, and maxValues their bytes, in hexadecimal.
const maxSettings, maxValues = 200, 64 << 10

// savedSettings are the values that a session's settings had before its transaction.
type savedSettings struct {
	values  map[string]string // by name: "x" and the value in hexadecimal; empty: the session has not set it
	changed bool              // something may have changed one since they were read
	stale   bool              // … in a transaction that has ended
	partial bool              // the session may have set others
}

// ErrSettingsKept ends a session whose commit has failed with e, and whose settings could not be set back.
func ErrSettingsKept(e *mtm.Error) *mtm.Error {
	return &mtm.Error{
		Code: e.Code, Msg: e.Msg, Detail: strings.TrimSpace(e.Detail + " The session ends, because settings that the transaction may have changed cannot be restored."),
		Hint: "Connect again. To keep the session, use SET LOCAL, and avoid dynamic SQL in serializable and prepared transactions.",
	}
}

// noteSettings records that the open transaction may change those settings.
func (s *State) noteSettings(names ...string) {
	v, b := &s.saved, &s.Block
	if v.changed = true; v.values == nil {
		v.values = map[string]string{}
	}
	partial := v.partial || s.Node.Catalog.EventsSet() // a login trigger
	for _, name := range names {
		switch _, known := v.values[name]; {
		case name == statement.AllSettings:
			b.setsUnknown = b.setsUnknown || partial
			s.noteSettings(slices.Collect(maps.Keys(v.values))...)
		case name == statement.AnyName, !known && len(v.values) == maxSettings:
			b.setsUnknown, v.partial = true, true
		case !slices.Contains(b.sets, name):
			if b.sets = append(b.sets, name); !known {
				v.values[name], v.stale = "", v.stale || partial
			}
		}
	}
}

// CustomSettings are the names, each with a dot and without a blank, of the settings that the session is known to have set.
func (s *State) CustomSettings() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.saved.values)), func(name string) bool {
		return !strings.Contains(name, ".") || strings.Contains(name, " ")
	})
}

// restorable reports whether the values are known that the block's settings had before it.
func (s *State) restorable() bool {
	return !s.Block.setsUnknown && (len(s.Block.sets) == 0 || !s.saved.stale)
}

var (
	// The session's own defaults might have it wait for a safe snapshot.
	beginPlain   = Declare("begin_plain", "BEGIN ISOLATION LEVEL READ COMMITTED")
	readSettings = Declare("settings", Qualify(`SELECT pg_catalog.string_agg(COALESCE('x'::pg_catalog.text || pg_catalog.encode(pg_catalog.convert_to(`+
		`pg_catalog.current_setting(name, true), pg_catalog.getdatabaseencoding()), 'hex'), ''), ',' ORDER BY i) `+
		`FROM pg_catalog.unnest($1::pg_catalog.text[]) WITH ORDINALITY s (name, i)`))
	// NULL resets a setting. One that has its value is left alone, since the session may lack the right to set it.
	restoreSetting = Declare("restore", Qualify(`SELECT pg_catalog.set_config($1::pg_catalog.text, value, false) IS NULL FROM (SELECT CASE WHEN $2::pg_catalog.text <> '' `+
		`THEN pg_catalog.convert_from(pg_catalog.decode(pg_catalog.substr($2, 2), 'hex'), pg_catalog.getdatabaseencoding()) END) s (value) `+
		`WHERE COALESCE(pg_catalog.current_setting($1, true) <> value, pg_catalog.current_setting($1, true) IS NOT NULL)`))
)

// SaveSettings gives the steps that read the settings of an idle session, once after each change; else nil. They may fail.
func (s *State) SaveSettings() []Step {
	v := &s.saved
	if !v.changed {
		return nil
	}
	if v.changed, v.stale = false, len(v.values) > 0; !v.stale {
		return nil
	}
	names := slices.Sorted(maps.Keys(v.values))
	return []Step{beginPlain, readSettings.With(Array(names)).Noting(func(s *State, answer string) {
		if values := strings.Split(answer, ","); len(values) == len(names) && len(answer) <= maxValues {
			for i, name := range names {
				s.saved.values[name] = values[i]
			}
			s.saved.stale = false
		}
	}), End}
}

// identityFirst orders the settings that give the right to set others. The first resets the second.
var identityFirst = map[string]int{"session_authorization": -2, "role": -1}

// RestoreSettings gives the steps that take back the SETs of the open block, once it is prepared and has failed; nil: it has none. ok is
// false if there are no such steps.
func (s *State) RestoreSettings() (steps []Step, ok bool) {
	if ok = s.restorable(); !ok || len(s.Block.sets) == 0 {
		return nil, ok
	}
	steps = []Step{beginPlain}
	for _, name := range slices.SortedFunc(slices.Values(s.Block.sets), func(a, b string) int {
		return cmp.Or(identityFirst[a]-identityFirst[b], cmp.Compare(a, b))
	}) {
		steps = append(steps, restoreSetting.With(name, s.saved.values[name]))
	}
	return append(steps, End.Noting(func(s *State, _ string) {
		s.saved.changed, s.saved.stale = false, false
		s.ReadOnly.Undo()
	})), true
}
