package plan

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"mtm/internal/pg/pgname"
	"mtm/sql/statement"
)

// Settings holds the PostgreSQL parameters that the gateway depends on, as reported by ParameterStatus messages.
type Settings struct {
	Encoding       string // client_encoding
	serverEncoding string
	GuardOff       bool // default_transaction_read_only is off, and must be turned on again to prevent unreplicated writes
	Escapes        bool // standard_conforming_strings is off
	// StrictReadOnly is true from PostgreSQL 16 on, where a READ ONLY transaction can neither write large objects nor become writable by RESET.
	StrictReadOnly bool
}

// Guard names the setting that the gateway keeps on in every session, so that writes succeed only in the transactions that it begins READ WRITE and
// replicates. The client gets the ParameterStatus messages of ReportReadOnly instead of PostgreSQL's.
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
	case "server_encoding":
		s.serverEncoding = value
	}
}

// Misread reports whether the gateway's lexer may tokenize text differently from PostgreSQL, because the session's settings change what a backslash
// means, a character ends with a byte that is punctuation in ASCII, or the conversion to the server's encoding may make two dollar tags equal.
func (s *Settings) Misread(text string) bool {
	if s.converts(text) && strings.Contains(text, "$") && foreignTag.MatchString(text) {
		return true
	}
	switch s.Encoding {
	case "BIG5", "GB18030", "GBK", "JOHAB", "SJIS", "SHIFT_JIS_2004", "UHC": // a byte below 128 may be part of another character
		if splitsWord(text, s.Encoding == "JOHAB") {
			return true
		}
		if s.Encoding == "SHIFT_JIS_2004" && (strings.Contains(text, "\x81\x5f") || strings.Contains(text, "\x81\xb0")) { // converted to \ and ~
			return true
		}
	default:
		if !s.Escapes {
			return false
		}
	}
	return strings.Contains(text, `\`)
}

// foreignTag matches the tag of a dollar quote that is not ASCII.
var foreignTag = regexp.MustCompile(`\$\w*[^\x00-\x7f](?:\w|[^\x00-\x7f])*\$`)

// Doubts reports whether PostgreSQL could find more than n statements in text, if its lexer differs from the gateway's in a way that Misread does not
// know. That takes a further semicolon, and a backslash or a character that PostgreSQL converts.
func (s *Settings) Doubts(text string, n int) bool {
	return strings.Count(strings.TrimRight(text, "; \t\r\n"), ";") >= n && (strings.Contains(text, `\`) || s.converts(text))
}

// Converts reports whether PostgreSQL converts the client's text to another encoding.
func (s *Settings) Converts() bool {
	return s.Encoding != s.serverEncoding && s.Encoding != "SQL_ASCII" && s.serverEncoding != "SQL_ASCII"
}

// converts reports whether PostgreSQL converts text in a way that might change its tokens. Between UTF8 and a single-byte encoding it cannot:
// that maps characters one to one, and none to ASCII.
func (s *Settings) converts(text string) bool {
	client, server := s.Encoding, s.serverEncoding
	if !s.Converts() || client == "UTF8" && singleByte.MatchString(server) || server == "UTF8" && singleByte.MatchString(client) {
		return false
	}
	return !IsASCII(text)
}

// IsASCII reports whether text has the same bytes in every encoding.
func IsASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

// singleByte matches the canonical names of PostgreSQL's encodings with one byte for each character.
var singleByte = regexp.MustCompile(`^(LATIN|WIN|ISO_8859_|KOI8)`)

// Lexing is the settings by which PostgreSQL reads a text.
type Lexing struct {
	encoding string
	escapes  bool
}

// Lexing returns the current ones.
func (s *Settings) Lexing() Lexing { return Lexing{s.Encoding, s.Escapes} }

// ReadsAs reports whether text means the same now as under the settings then.
func (s *Settings) ReadsAs(then Lexing, text string) bool {
	return then == s.Lexing() || !strings.ContainsFunc(text, func(r rune) bool { return r == '\\' || r >= utf8.RuneSelf })
}

// CheckNoWrite fails if the transaction has written. It uses nothing of schema mtm, since a client can parse before that is upgraded.
var CheckNoWrite = Declare("no_write", "DO $$ BEGIN IF pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN "+
	"RAISE 'a function has written while a statement was only parsed or bound' "+
	"USING ERRCODE = '25006', HINT = 'Prepare the statement in a transaction block.'; END IF; END $$")

// MayLiftGuard reports whether code that runs while st is parsed or bound outside a block, such as a domain's check, may write. PostgreSQL 15
// lets that code make the transaction writable by RESET.
func (s *State) MayLiftGuard(st Statement) bool {
	return !s.Settings.StrictReadOnly && (st.analyzed() || len(st.Types) > 0)
}

// analyzed reports whether PostgreSQL may analyze a query when it parses st. The transaction then has a snapshot.
func (st Statement) analyzed() bool {
	return !st.Controls() && st.Kind != statement.Session && st.Kind != statement.Local && st.Kind != statement.CopyFrom
}

// splitsWord reports whether a byte that may be a character's second would read as a semicolon, as only in JOHAB, or would cut a word that has a dollar sign. The
// rest of that word could then begin a quoted string.
func splitsWord(text string, johab bool) bool {
	cut, dollar := false, false
	for i := range len(text) {
		switch b := text[i]; {
		case b >= utf8.RuneSelf, b == '_', b >= '0' && b <= '9', b|' ' >= 'a' && b|' ' <= 'z':
		case b == '$':
			dollar = true
		case (b >= '@' || johab && b > '0') && i > 0 && text[i-1] >= utf8.RuneSelf:
			cut, dollar = true, dollar || b == ';'
		default:
			cut, dollar = false, false
		}
		if cut && dollar {
			return true
		}
	}
	return false
}

// ReadOnlyDefault tracks the value of default_transaction_read_only that the client has asked for. In PostgreSQL, the gateway keeps the setting on
// regardless, so that no write can commit outside the transactions that it replicates.
type ReadOnlyDefault struct {
	Current bool
	atStart bool // the value at session start, which RESET and DISCARD ALL restore
	atIdle  bool // the client's default_transaction_read_only before the open transaction, which a rollback restores
	told    bool // the value that was last reported to the client
}

// NewReadOnlyDefault starts to track the client's own value of default_transaction_read_only, which is on at the start of the session if on is true.
func NewReadOnlyDefault(on bool) ReadOnlyDefault { return ReadOnlyDefault{on, on, on, on} }

// Undo reverts the client's default_transaction_read_only to its value from before the open transaction, as a rollback does.
func (r *ReadOnlyDefault) Undo() { r.Current = r.atIdle }

// EndTransaction keeps or, after a rollback, reverts the value of default_transaction_read_only that the client asked for. The gateway tracks that
// value because it forces the real setting on. If set_config() has turned the real one off, the client's value becomes off too.
func (s *State) EndTransaction() {
	r := &s.ReadOnly
	r.Current = s.readOnlyAtReady()
	r.atIdle, s.Undone = r.Current, false
}

// readOnlyAtReady returns the client's value at the end of a request.
func (s *State) readOnlyAtReady() bool {
	if s.Undone && s.Status != InBlock {
		return s.ReadOnly.atIdle && !s.Settings.GuardOff
	}
	return s.ReadOnly.Current && !s.Settings.GuardOff
}

// ReportReadOnly precedes a ReadyForQuery. It returns the client's value if that must be reported, and else "".
func (s *State) ReportReadOnly() string {
	on := s.readOnlyAtReady()
	if on == s.ReadOnly.told {
		return ""
	}
	s.ReadOnly.told = on
	return OnOff(on)
}

// OnOff is a boolean as PostgreSQL shows it.
func OnOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// readGuard follows a query that has run with the guard off, and may have turned it on by set_config().
var readGuard = Declare("read_guard", "SELECT pg_catalog.current_setting('"+Guard+"')").Noting(func(s *State, value string) {
	s.ReadOnly.Current = value == "on"
})

// note tracks a client's SET or RESET of default_transaction_read_only. PostgreSQL runs the statement, and the session turns the setting on again
// afterwards.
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

// MeansOn reports whether PostgreSQL parses word as the boolean true. Prefixes of "true" and "yes" count.
func MeansOn(word string) bool {
	word = pgname.Fold(word)
	return word == "on" || word == "1" || word != "" && (strings.HasPrefix("true", word) || strings.HasPrefix("yes", word))
}

// wouldShowGuard reports whether st would show the read-only default that the gateway forces, where the client expects its own value. On a node
// that refuses clients, SHOW is allowed to report read-only, so that drivers which look for a writable node (target_session_attrs) go elsewhere.
func (s *State) wouldShowGuard(st Statement, where Place) bool {
	if !st.Has(statement.ShowsReadOnly) || s.ReadOnly.Current {
		return false
	}
	return st.Kind == statement.Read || st.Has(statement.Show) && (where != Outside || !s.Node.Refuses)
}
