package plan

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/statement"
)

// PREPARE TRANSACTION keeps a transaction's SETs, even if the cluster then aborts the transaction, so the gateway must restore the old values.
// PostgreSQL does not list an application's custom settings. The gateway therefore takes the names from the statements and function bodies, and reads
// their values after each transaction that may have changed them. If a name or an old value is unknown, the transaction is not prepared, but stays
// open until the cluster has decided, so that a plain ROLLBACK undoes everything. If that is impossible too, a failed commit ends the session.

// maxSettings is the most settings whose values are saved for a session. maxValues bounds the total size of the hex-encoded values, in bytes.
const maxSettings, maxValues = 200, 64 << 10

// savedSettings are the values that a session's settings had before its transaction.
type savedSettings struct {
	// values maps a setting's name to "x" plus its value in hexadecimal, or to "" if the session has not set it.
	values map[string]string
	// changed is true if the session may have changed a setting since the gateway last read and saved their values, so that it must read them again.
	changed bool
	// stale is true if a setting may have changed since the gateway saved the values between transactions. The gateway then cannot undo a
	// transaction's SETs, which survive an abort after PREPARE TRANSACTION, and so avoids preparing it.
	stale bool
	// partial is true if the session may have changed settings whose names the gateway does not know. A setting that is missing from values may then
	// have an earlier value, which an aborted commit could not restore.
	partial bool
}

// ErrSettingsKept returns the error that ends a session whose commit has failed with e, and whose settings could not be restored.
func ErrSettingsKept(e *mtm.Error) *mtm.Error {
	return &mtm.Error{
		Code: e.Code, Msg: e.Msg, Detail: strings.TrimSpace(e.Detail + " The session ends, because settings that the transaction may have changed cannot be restored."),
		Hint: "Connect again. To keep the session, use SET LOCAL, and avoid dynamic SQL in serializable and prepared transactions.",
	}
}

// noteSettings records that the open transaction may change the named settings, which the gateway must restore if it is aborted after PREPARE.
func (s *State) noteSettings(names ...string) {
	v, b := &s.saved, &s.Block
	if v.changed = true; v.values == nil {
		v.values = map[string]string{}
	}
	// A login event trigger may have changed settings unseen, so that the gateway would not know which values to restore after an abort.
	partial := v.partial || s.Node.Catalog.EventsSet()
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

// MaySet reports whether st, which has just been passed to Runs, may change the custom setting name, if only for its transaction. It serves to
// know when to read the setting.
func (s *State) MaySet(st Statement, name string) bool {
	return slices.Contains(s.Block.sets, name) || slices.Contains(st.Body.Settings, statement.AnyName) ||
		(st.Kind == statement.Session || slices.Contains(st.Body.Calls, "set_config")) && strings.Contains(pgname.Fold(st.Own()), name)
}

// CustomSettings returns the names of the custom settings (with a dot and without a blank) that the session is known to have set.
func (s *State) CustomSettings() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.saved.values)), func(name string) bool {
		return !strings.Contains(name, ".") || strings.Contains(name, " ")
	})
}

// restorable reports whether the gateway knows the earlier value of every setting that the block may have changed. If not, it avoids PREPARE
// TRANSACTION, after which an abort would not undo the SETs.
func (s *State) restorable() bool {
	return !s.Block.setsUnknown && (len(s.Block.sets) == 0 || !s.saved.stale)
}

var (
	// beginPlain names its isolation level, because the session's defaults (SERIALIZABLE, DEFERRABLE) could make it wait for a safe snapshot.
	beginPlain   = Declare("begin_plain", "BEGIN ISOLATION LEVEL READ COMMITTED")
	readSettings = Declare("settings", Qualify(`SELECT pg_catalog.string_agg(COALESCE('x'::pg_catalog.text || pg_catalog.encode(pg_catalog.convert_to(`+
		`pg_catalog.current_setting(name, true), pg_catalog.getdatabaseencoding()), 'hex'), ''), ',' ORDER BY i) `+
		`FROM pg_catalog.unnest($1::pg_catalog.text[]) WITH ORDINALITY s (name, i)`))
	// restoreSetting sets $1 to the saved value $2, or resets it if $2 is empty. It skips a setting that already has that value, since the session
	// may lack the right to set it.
	restoreSetting = Declare("restore", Qualify(`SELECT pg_catalog.set_config($1::pg_catalog.text, value, false) IS NULL FROM (SELECT CASE WHEN $2::pg_catalog.text <> '' `+
		`THEN pg_catalog.convert_from(pg_catalog.decode(pg_catalog.substr($2, 2), 'hex'), pg_catalog.getdatabaseencoding()) END) s (value) `+
		`WHERE COALESCE(pg_catalog.current_setting($1, true) <> value, pg_catalog.current_setting($1, true) IS NOT NULL)`))
)

// SaveSettings returns the steps that read an idle session's settings, or nil if none may have changed since the last call. If the steps fail, the
// saved values stay marked as stale.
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

// identityFirst sorts session_authorization and role before all other settings, because they give the right to set the others.
// session_authorization comes first, because setting it resets role.
var identityFirst = map[string]int{"session_authorization": -2, "role": -1}

// RestoreSettings returns the statements that undo the open transaction's SETs. PREPARE TRANSACTION makes those permanent, so they would survive if
// the cluster then aborted the transaction. steps is nil if it has changed no setting. ok is false if the earlier values are unknown.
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
