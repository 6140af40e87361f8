package statement

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// maxNesting bounds how deep code is read inside of code: a DO in an EXECUTE in a function has three levels.
const maxNesting = 4

// maxLong bounds the commands between two semicolons that are read to their end, so that no text takes quadratic time.
const maxLong = 8

// ReadCode reads a source in SQL or PL/pgSQL, which share PostgreSQL's lexer.
func ReadCode(source string) Code { return ReadRoutine("plpgsql", source) }

// ReadRoutine reads the source of a function or DO block. What it cannot read is Obscure.
func ReadRoutine(language, source string) Code {
	var c Code
	c.readSource(language, source, 1)
	c.tidy()
	return c
}

func (c *Code) readSource(language, source string, depth int) {
	w, ok := lex(source)
	if !ok || depth > maxNesting || language != "sql" && language != "plpgsql" {
		c.Effects |= Obscure
	} else {
		c.read(w, depth)
		if escaped := strings.ReplaceAll(source, `\'`, `''`); escaped != source { // as with standard_conforming_strings = off
			w, _ = lex(escaped)
			c.read(w, depth)
		}
	}
	if c.Effects&Obscure != 0 {
		c.guess(source)
	}
	if c.Effects&LocksRows != 0 {
		c.Locked = lockedNames(pgname.Fold(source))
	}
}

// quotedCommand matches what may begin the text of a command in a string of any language, up to the next semicolon.
var quotedCommand = regexp.MustCompile(`(?i)['"$;]\s*(?:create|alter|drop|grant|revoke|reassign|comment|security)\s[^;]*`)

// guess adds to Obscure code what its words suggest, also those in strings and comments. It can only add effects.
func (c *Code) guess(source string) {
	parts := wordsOf(source)
	for _, command := range quotedCommand.FindAllString(source, -1) {
		words := wordsOf(command)
		c.readRoles(len(words), func(i int) string { return words[i] })
	}
	for i, word := range parts {
		c.Calls, c.Effects = append(c.Calls, CodeName(word)), c.Effects|builtinEffects[word]
		switch {
		case word == "pg_temp", i > 0 && (word == "temp" || word == "temporary") && slices.Contains([]string{"create", "replace", "local", "global", "into"}, parts[i-1]):
			c.Effects |= MakesTemporary
		case word == "lock":
			c.Effects |= LocksTable
		case i > 0 && parts[i-1] == "for" && slices.Contains([]string{"update", "share", "no", "key"}, word):
			c.Effects |= LocksRows
		}
	}
}

// read adds what the tokens name and do. depth is 0 for a client's own statement, whose Kind and Flags tell the rest.
func (c *Code) read(w words, depth int) {
	var rest words // of the statement
	long := 0
	for i, tok := range w.Tokens {
		if len(rest.Tokens) <= 1 {
			rest, long = w.upToSemicolon(i), 0
		} else {
			rest.Tokens = rest.Tokens[1:]
		}
		if tok.Code == t.Token_Op {
			c.Fields = append(c.Fields, strings.Clone(w.Word(i)))
		}
		if !w.isName(i) {
			continue
		}
		c.readName(w, i)
		c.Flags |= w.atCommit(i)
		if c.readWrite(w, i); depth > 0 {
			c.readPhrase(w, i, depth)
		}
		if i > 0 && (depth == 0 || !w.BeginsCommand(i)) {
			continue
		}
		if w.Among(i, t.Token_COPY, t.Token_TRUNCATE, t.Token_REFRESH, t.Token_DO, t.Token_CREATE, t.Token_SET, t.Token_RESET, t.Token_LOCK_P) {
			long++
		}
		if long > maxLong {
			c.Effects |= Obscure
		} else {
			c.readCommand(rest, depth)
		}
	}
	if c.readCarried(w, depth); depth > 0 {
		c.readCollisions(w)
		c.readRoles(len(w.Tokens), w.Folded)
	}
}

// atCommit returns the flag for token i, if that may give COMMIT work that can fail.
func (w words) atCommit(i int) Flags {
	switch {
	case w.At(i) == t.Token_TRUNCATE:
		return Truncates
	case w.At(i) == t.Token_NOTIFY:
		return RunsNotify
	case w.Is(i, t.Token_COMMIT, t.Token_DELETE_P):
		return EmptiesAtCommit
	}
	return 0
}

// readRoles notes whether n words of code, in lower case, may change what package globals describes. A GRANT on any other object fires event triggers.
func (c *Code) readRoles(n int, word func(int) string) {
	var open string // the command whose object is still to come
	var before, last string
	for i := range n {
		now, changes := word(i), false
		switch {
		case last == "on" && open != "":
			changes, open = now == "role" || now == "database" || now == "tablespace" || now == "parameter", ""
		case now == "grant" && last != "with", now == "revoke", open == "" && (now == "comment" || now == "label"):
			open = now
		case now == "to", now == "from", now == ";":
			changes, open = now != ";" && (open == "grant" || open == "revoke"), ""
		}
		defines := func(verb string) bool { return verb == "create" || verb == "alter" || verb == "drop" }
		if changes || last == "reassign" || defines(before) && last == "user" && now != "mapping" ||
			defines(last) && (now == "role" || now == "group" || now == "owned" || now == "database") {
			c.Commands |= ChangesRoles
		}
		before, last = last, now
	}
}

func (w words) upToSemicolon(i int) words {
	rest := words{w.From(i)}
	if end := rest.Find(';'); end >= 0 {
		rest.Tokens = rest.Tokens[:end]
	}
	return rest
}

// codeName is how the name at token i stands in a Code.
func (c *Code) codeName(w words, i int) string {
	name, ok := w.value(i)
	if !ok {
		c.Effects |= Obscure
	}
	if strings.Contains(name, computedName) {
		return AnyName
	}
	return CodeName(name)
}

func (c *Code) readName(w words, i int) {
	name, first := c.codeName(w, i), i
	for w.At(first-1) == '.' && i-first < 4 {
		first -= 2
	}
	if w.At(i+1) != '.' && !w.Is(first-2, t.Token_INSERT, t.Token_INTO) {
		c.Queried = append(c.Queried, name)
	}
	switch {
	case name == "nextval":
		sequence, named := c.readSequence(w, i, ')')
		if sequence == "" {
			c.Commands |= Unlisted
		}
		if !named {
			c.Flags |= DrawsComputed
		}
	case name == "setval":
		c.Commands |= OpensSequence
		if _, named := c.readSequence(w, i, ','); !named {
			c.Flags |= SetsComputed
		}
	case name == "currval", name == "lastval":
		c.Commands |= OpensSequence
	case name == "mtm" && w.At(i+1) == '.':
		c.Commands |= Unlisted
	}
	if w.At(i+1) != '(' || w.Among(first-1, t.Token_INTO, t.Token_TABLE, t.Token_EXISTS, t.Token_REFERENCES) {
		if c.Names = append(c.Names, name); first < i {
			c.Fields, c.Effects = append(c.Fields, name), c.Effects|builtinEffects[name]&WritesLarge
		}
		return
	}
	switch c.Calls, c.Effects = append(c.Calls, name), c.Effects|builtinEffects[name]; {
	case name == AnyName:
		c.Effects |= Obscure
	case name == "setval":
		c.Commands |= SetsSequence
	case name == "set_config":
		c.readSetConfig(w.arguments(i + 1))
	case name == "pg_logical_emit_message" && !w.Is(i+2, t.Token_TRUE_P, ','):
		c.Effects |= Lingers
	}
}

// readSequence notes the sequence of the call at token i, whose first argument ends with the token last. Only a constant names one, such as
// 'shop.orders_id_seq'::regclass. The name is as CodeName gives it, or empty.
func (c *Code) readSequence(w words, i int, last t.Token) (name string, named bool) {
	name, constant := w.constant(i + 2)
	end := i + 3
	if w.At(end) == t.Token_TYPECAST && w.nameAt(end+1) == "regclass" {
		end += 2
	}
	mayBeCut := len(name[strings.LastIndexByte(name, '.')+1:]) > pgname.MaxBytes || len(name) > pgname.MaxBytes && strings.Contains(name, `"`)
	ascii := !strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf })
	name = CodeName(name)
	isOID := strings.Trim(name, "0123456789") == "" && (ascii || name != "")
	if !constant || w.At(i+1) != '(' || w.At(end) != last || isOID || mayBeCut || strings.Contains(name, computedName) {
		return "", false
	}
	c.Names = append(c.Names, name)
	return name, true
}

// readWrite notes the table that a statement at token i changes.
func (c *Code) readWrite(w words, i int) {
	inserts := w.Is(i-1, t.Token_INSERT, t.Token_INTO)
	switch {
	case inserts, w.Is(i-1, t.Token_MERGE, t.Token_INTO), w.Is(i-1, t.Token_DELETE_P, t.Token_FROM):
	case w.Is(i-1, t.Token_DO, t.Token_UPDATE, t.Token_SET): // an upsert of the table that was named last
		c.Changed = append(c.Changed, c.Written[max(len(c.Written)-1, 0):]...)
		return
	case w.At(i) == t.Token_UPDATE && !w.Among(i-1, t.Token_FOR, t.Token_KEY, t.Token_ON, t.Token_DO):
	case w.Is(i-1, t.Token_FOR, t.Token_UPDATE) && w.hasSet(i+1): // OPEN c FOR UPDATE t SET …
	default:
		return
	}
	if i = w.lastPart(w.Skip(w.Skip(i+1, t.Token_ONLY), '(')); !w.isName(i) {
		return
	}
	if c.Written = append(c.Written, c.codeName(w, i)); !inserts {
		c.Changed = append(c.Changed, c.Written[len(c.Written)-1])
	}
	if !inserts && c.Written[len(c.Written)-1] == AnyName && c.mayAssignSetting(w.upToSemicolon(i+1)) {
		c.Written = append(c.Written, "pg_settings")
	}
}

// settingsColumns are the columns of pg_settings.
var settingsColumns = strings.Fields("name setting unit category short_desc extra_desc context vartype source min_val max_val enumvals boot_val reset_val " +
	"sourcefile sourceline pending_restart")

// mayAssignSetting reports whether the rest of an UPDATE may be valid for pg_settings. It is not if its first column is one that the view lacks,
// whatever computed text follows.
func (c *Code) mayAssignSetting(w words) bool {
	for i := range w.Tokens {
		if w.At(i) == t.Token_SET && w.isName(i+1) {
			column := c.codeName(w, i+1)
			return column == AnyName || slices.Contains(settingsColumns, column)
		} else if w.At(i) == t.Token_SET {
			break
		}
	}
	return true
}

// hasSet reports whether SET follows token i as closely as it follows the table of an UPDATE.
func (w words) hasSet(i int) bool {
	const longest = 12 // ONLY (a.b.c) AS d SET
	return w.Part(i, i+longest).Has(t.Token_SET)
}

// readPhrase notes what token i means anywhere in a routine.
func (c *Code) readPhrase(w words, i, depth int) {
	name, _ := w.value(i)
	switch strength, _ := w.lockingClause(i); {
	case strength != 0:
		c.Effects |= LocksRows
	case w.Is(i, t.Token_WITH, t.Token_HOLD), w.Is(i, t.Token_VIEW, t.Token_CONCURRENTLY), w.Is(i, t.Token_IMPORT_P, t.Token_FOREIGN):
		c.Effects |= Unpreparable
	case name == "pg_temp" && w.At(i+1) == '.',
		w.Among(i, t.Token_TEMP, t.Token_TEMPORARY) && w.Among(i-1, t.Token_CREATE, t.Token_REPLACE, t.Token_LOCAL, t.Token_GLOBAL, t.Token_INTO):
		c.Effects |= Unpreparable | MakesTemporary
	case name == "exception" && w.At(i+1) == t.Token_WHEN:
		c.Effects |= Undoes
	case w.Is(i, t.Token_LARGE_P, t.Token_OBJECT_P):
		c.Effects |= WritesLarge
	case w.At(i) != t.Token_EXECUTE, w.At(i-1) == '.', w.Among(i+1, t.Token_ON, ','): // a column, a privilege
	case w.Among(i+1, t.Token_FUNCTION, t.Token_PROCEDURE) && w.At(w.lastPart(i+2)+1) == '(' && w.isName(i+2) && w.At(i+2) != t.Token_USING: // of a trigger
	default:
		if text, ok := w.executed(i + 1); ok {
			c.readSource("sql", text, depth+1)
		} else {
			c.Effects |= Obscure
		}
	}
}

// readCommand notes what a statement does by its first words.
func (c *Code) readCommand(w words, depth int) {
	if w.Among(1, '=', t.Token_COLON_EQUALS, t.Token_END_P, t.Token_ELSE, t.Token_WHEN) { // a variable or a column
		return
	}
	switch w.At(0) {
	case t.Token_SET, t.Token_RESET:
		c.readSet(w)
	case t.Token_DISCARD, t.Token_CLUSTER:
		c.Commands |= Unlisted // which also covers the values that DISCARD SEQUENCES forgets
	case t.Token_LISTEN:
		c.Effects, c.Commands = c.Effects|Unpreparable, c.Commands|Listens
	case t.Token_NOTIFY, t.Token_UNLISTEN:
		c.Effects |= Unpreparable
	case t.Token_LOCK_P:
		if c.Effects |= LocksTable; depth > 0 {
			c.Commands |= lockCommand(w)
		}
	case t.Token_COPY, t.Token_TRUNCATE, t.Token_REFRESH:
		c.readBulk(w)
	case t.Token_PREPARE, t.Token_DEALLOCATE:
		if depth > 0 {
			c.Effects |= Lingers
		}
	case t.Token_DO:
		c.readBody(w, depth)
	case t.Token_CREATE, t.Token_ALTER, t.Token_DROP, t.Token_COMMENT:
		if depth > 0 {
			c.Commands |= Unlisted
		}
		if w.At(0) == t.Token_CREATE && w.Among(w.Skip(1, t.Token_OR, t.Token_REPLACE), t.Token_FUNCTION, t.Token_PROCEDURE) {
			c.readBody(w, depth)
		}
	default:
		if w.Word(0) == computedName { // quote_ident() leaves most keywords as they are
			c.Effects |= Obscure
		} else if w.Folded(0) == repackVerb { // as CLUSTER
			c.Commands |= Unlisted
		}
	}
}

// readBulk reads COPY, TRUNCATE and REFRESH.
func (c *Code) readBulk(w words) {
	if w.At(0) == t.Token_COPY {
		way := w.nextOuter(1, t.Token_FROM, t.Token_TO)
		if w.At(way+1) == t.Token_PROGRAM || w.At(way) == t.Token_TO && !w.Among(way+1, t.Token_STDOUT, t.Token_STDIN) {
			c.Effects |= Lingers
		}
		if w.At(way) != t.Token_FROM {
			return
		}
	} else {
		c.Commands |= Unlisted
	}
	if w.Is(0, t.Token_REFRESH, t.Token_MATERIALIZED, t.Token_VIEW, t.Token_CONCURRENTLY) { // it uses temporary tables
		c.Effects |= Unpreparable
	}
	for i := 1; i < len(w.Tokens) && !w.Among(i, t.Token_FROM, '('); i++ {
		if w.At(i) == t.Token_CASCADE {
			c.Written = append(c.Written, AnyName)
		} else if w.isName(i) {
			c.Written = append(c.Written, c.codeName(w, i))
		}
	}
}

// readBody reads the string of DO, or of a routine's definition.
func (c *Code) readBody(w words, depth int) {
	language, body := "plpgsql", 0
	if w.At(0) == t.Token_DO {
		body = 1
	}
	for i := 1; i < len(w.Tokens) && !w.Among(i, t.Token_BEGIN_P, t.Token_RETURN); i = w.after(i) {
		if w.Among(i, t.Token_DO, t.Token_CREATE) && w.BeginsCommand(i) { // a later body is that command's, and must not be read twice
			break
		}
		switch {
		case w.At(i) == t.Token_AS:
			body = i + 1
		case w.At(i) == t.Token_LANGUAGE && w.At(i+1) != '(':
			if language, _ = w.value(i + 1); body == i {
				body = i + 2
			}
		}
	}
	if source, ok := w.constant(body); ok {
		c.readSource(language, source, depth+1)
	} else if body > 0 {
		c.Effects |= Obscure
	}
}
