package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

const guard = "default_transaction_read_only"

// AllSettings in Code.Settings stands for those that RESET ALL resets.
const AllSettings = "(all)"

// settings notes what a statement does to settings that the gateway must know of.
func settings(w words, s *Statement) {
	if w.Is(0, t.Token_ALTER, t.Token_DATABASE) && w.setsGuard(3) {
		s.Flags |= SetsGuard
	}
	if w.At(0) == t.Token_ALTER && w.Is(2, t.Token_ALL, t.Token_IN_P, t.Token_DATABASE) && w.setsGuard(6) {
		s.Kind, s.Flags, s.Code = Refused, 0, "0A000"
		s.Why, s.Hint = "ALTER ROLE ALL IN DATABASE cannot set or reset default_transaction_read_only", "Use ALTER DATABASE, which has the same effect."
		return
	}
	if w.At(0) == t.Token_DO && s.Has(Roles) && w.altersGuard() {
		s.Flags |= SetsGuard
	}
	if w.At(0) == t.Token_SET && (w.Is(1, t.Token_TRANSACTION, t.Token_SNAPSHOT) || w.Is(2, t.Token_TRANSACTION, t.Token_SNAPSHOT)) {
		s.Flags |= ImportsSnapshot
	}
	const name = "client_connection_check_interval"
	off := w.At(0) == t.Token_SET && strings.Trim(w.Word(len(w.Tokens)-1), "'") == "0"
	for i, tok := range w.Tokens {
		if n := tok.End - tok.Start; !off && n >= len(name) && (n <= len(name)+2 || w.At(0) == t.Token_DO) && containsFold(w.Word(i), name) {
			s.Flags |= ChecksClient
		}
	}
}

// setsGuard reports whether token i begins a SET or RESET of default_transaction_read_only.
func (w words) setsGuard(i int) bool {
	name, ok := w.value(i + 1)
	return w.Among(i, t.Token_SET, t.Token_RESET) && (w.At(i+1) == t.Token_ALL || !ok || pgname.SameFolded(name, guard))
}

// altersGuard reports whether a DO has the words for such a change of a database, in its code or in its constants.
func (w words) altersGuard() bool {
	all := w.allWords(maxNesting)
	has := func(word string) bool { return slices.Contains(all, word) }
	return has("alter") && has("database") && (has(guard) || has("reset") && has("all"))
}

// spelledSettings are those that SET and RESET name by keywords. The key is the first of these.
var spelledSettings = map[t.Token][]string{
	t.Token_TIME: {"timezone"}, t.Token_SCHEMA: {"search_path"}, t.Token_NAMES: {"client_encoding"}, t.Token_XML_P: {"xmloption"},
	t.Token_AUTHORIZATION: {"session_authorization"}, t.Token_ALL: {AllSettings},
	t.Token_CHARACTERISTICS: {"default_transaction_isolation", "default_transaction_deferrable", guard},
	t.Token_LOCAL:           nil, t.Token_TRANSACTION: nil, t.Token_CONSTRAINTS: nil,
}

// settingNames are the settings that a SET or RESET changes for the session.
func (w words) settingNames() []string {
	i := 1
	for w.At(i) == t.Token_SESSION && w.At(i+1) != '.' {
		i++
	}
	if names, ok := spelledSettings[w.At(i)]; ok && w.At(i+1) != '.' {
		return names
	}
	var parts []string
	for last := w.lastPart(i); i <= last; i += 2 {
		part, ok := w.value(i)
		if !ok {
			return []string{AnyName}
		}
		parts = append(parts, part)
	}
	return []string{strings.Join(parts, ".")}
}

// readSetConfig reads a call of set_config().
func (c *Code) readSetConfig(args []words) {
	name := AnyName
	if len(args) == 3 {
		if _, ok := args[0].constant(0); !ok || len(args[0].Tokens) != 1 {
			c.Commands |= SetsUnnamed
		}
		c.readCounting(args[0])
		c.readPath(args[0])
		c.readMarked(args[0])
		if local, _ := args[2].constant(0); len(args[2].Tokens) == 1 && (args[2].At(0) == t.Token_TRUE_P || local == "true" || local == "t") {
			return
		}
		if constant, ok := args[0].constant(0); ok && len(args[0].Tokens) == 1 {
			name = constant
		}
	}
	c.sets(name)
}

// readSet notes what a SET or RESET does.
func (c *Code) readSet(w words) {
	c.sets(w.settingNames()...)
	c.readCounting(w)
	c.readPath(w)
	c.readMarked(w)
}

// readMarked notes whether w names a setting that has a flag of its own.
func (c *Code) readMarked(w words) {
	for i := range w.Tokens {
		switch name, _ := w.value(i); pgname.Fold(name) {
		case "seed":
			c.Flags |= Seeds
		case "lock_timeout":
			c.Flags |= SetsLockTimeout
		}
	}
}

// readPath notes whether the name of a setting in w may change which schemas are searched, if only for the transaction.
func (c *Code) readPath(w words) {
	for i := range w.Tokens {
		name, ok := w.value(i)
		if name = pgname.Fold(name); w.At(i) == t.Token_TO || w.At(i) == '=' {
			return
		}
		if w.isName(i) && !ok || strings.Contains(name, computedName) || slices.Contains(pathWords, name) {
			c.Commands |= SetsPath
		}
	}
}

var pathWords = []string{"search_path", "schema", "role", "authorization", "session_authorization"}

// readCounting notes whether the name of a setting in w may switch PostgreSQL's statistics, if only for the transaction.
func (c *Code) readCounting(w words) {
	for i := range w.Tokens {
		if name, _ := w.value(i); pgname.SameFolded(name, "track_counts") || i == 1 && w.At(i) == t.Token_ALL {
			c.Commands |= Unlisted
		}
	}
}

// maxSetting is the longest name of a setting that is kept, in bytes.
const maxSetting = 256

func (c *Code) sets(names ...string) {
	for _, name := range names {
		switch name = strings.Clone(pgname.Fold(name)); {
		case name == "transaction_isolation", name == "transaction_read_only", name == "transaction_deferrable", name == "seed": // no value stays
			continue
		case name == "session_authorization":
			c.Settings = append(c.Settings, "role")
		case CalledAs(name) == "", len(name) > maxSetting, strings.Contains(name, computedName):
			name = AnyName
		}
		c.Effects, c.Settings = c.Effects|Sets, append(c.Settings, name)
	}
}

// SetValue is the last value in the text of one SET. ok is false for RESET and DEFAULT.
func SetValue(text string) (value string, ok bool) {
	w, _ := lex(text)
	last := len(w.Tokens) - 1
	value, _ = w.value(last)
	return value, w.At(0) == t.Token_SET && w.At(last) != t.Token_DEFAULT
}
