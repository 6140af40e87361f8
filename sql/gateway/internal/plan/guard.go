package plan

import (
	"slices"
	"strings"

	"mtm/sql/statement"
)

// Settings is what PostgreSQL reports and the gateway depends on.
type Settings struct {
	Encoding       string // client_encoding
	GuardOff       bool   // default_transaction_read_only is off
	Escapes        bool   // standard_conforming_strings is off
	StrictReadOnly bool   // a READ ONLY transaction cannot write large objects, nor make itself writable by RESET: from PostgreSQL 16 on
}

// Guard is the setting that is the guard. Its reports are not for the client.
const Guard = "default_transaction_read_only"

// Set records a ParameterStatus.
func (s *Settings) Set(name, value string) {
	switch name {
	case Guard:
		s.GuardOff = value == "off"
	case "standard_conforming_strings":
		s.Escapes = value != "on"
	case "server_version":
		s.StrictReadOnly = !strings.HasPrefix(value, "15")
	case "client_encoding":
		s.Encoding = value
	}
}

// Misread reports whether the lexer may read text otherwise than PostgreSQL does.
func (s *Settings) Misread(text string) bool {
	switch s.Encoding {
	case "BIG5", "GB18030", "GBK", "JOHAB", "SJIS", "SHIFT_JIS_2004", "UHC": // a byte below 128 may be part of another character
	default:
		if !s.Escapes {
			return false
		}
	}
	return strings.Contains(text, `\`)
}

// ReadOnlyDefault is the client's own default_transaction_read_only, which the guard masks.
type ReadOnlyDefault struct {
	Current bool
	atStart bool // to which RESET and DISCARD ALL go back
	atIdle  bool // before the open transaction, to which a rollback goes back
}

// NewReadOnlyDefault is that of a session that starts with the setting on or off.
func NewReadOnlyDefault(on bool) ReadOnlyDefault { return ReadOnlyDefault{on, on, on} }

// Undo takes back what the open transaction has set.
func (r *ReadOnlyDefault) Undo() { r.Current = r.atIdle }

// EndTransaction keeps what the last transaction has set, or takes it back. It may have turned the setting off by set_config().
func (s *State) EndTransaction() {
	r := &s.ReadOnly
	if s.Undone {
		r.Undo()
	}
	r.Current = r.Current && !s.Settings.GuardOff
	r.atIdle, s.Undone = r.Current, false
}

// note follows SET and RESET. PostgreSQL runs them, and the session puts the guard up again.
func (r *ReadOnlyDefault) note(st Statement) {
	if st.Has(statement.ResetsAll) {
		r.Current = r.atStart
	}
	if st.Timing != statement.Direct || !slices.Contains(st.Body.Settings, Guard) || !st.Has(statement.ShowsReadOnly) {
		return
	}
	switch value, ok := statement.SetValue(st.Own()); {
	case !ok:
		r.Current = r.atStart
	case st.Has(statement.AccessMode):
		r.Current = st.Has(statement.ReadOnly)
	default:
		r.Current = MeansOn(value)
	}
}

// MeansOn reports whether PostgreSQL takes a word for true. It may be the beginning of one.
func MeansOn(word string) bool {
	word = strings.ToLower(word)
	return word == "on" || word == "1" || word != "" && (strings.HasPrefix("true", word) || strings.HasPrefix("yes", word))
}

// unmasks reports whether st would show the guard where the client expects its own value. A node that does not serve lets SHOW say
// read-only: drivers that look for a node to write on (target_session_attrs) then go elsewhere.
func (s *State) unmasks(st Statement, where Place) bool {
	if !st.Has(statement.ShowsReadOnly) || s.ReadOnly.Current {
		return false
	}
	return st.Kind == statement.Read || st.Has(statement.Show) && (where != Outside || !s.Node.Refuses)
}
