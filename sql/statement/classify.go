package statement

import (
	"strings"
	"unicode/utf8"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// words are the tokens of one statement, with what is often asked of them.
type words struct{ sqltoken.Text }

// lex reads a client's text. ok is false when the lexer refuses it, or it would cost too much.
func lex(text string) (_ words, ok bool) {
	all, ok := sqltoken.LexBounded(text)
	return words{all}, ok
}

// maxInner is how deep a statement may lie in others. EXPLAIN and COPY each contain one, and PostgreSQL accepts neither inside them.
const maxInner = 1

// classify says what the statement of these tokens, at least one, is. level counts the statements around it.
func classify(w words, level int) *Statement {
	s := &Statement{}
	first := 0
	for w.At(first) == '(' {
		first++
	}
	switch w.At(first) {
	case t.Token_SELECT, t.Token_VALUES, t.Token_TABLE, t.Token_WITH, t.Token_INSERT, t.Token_UPDATE, t.Token_DELETE_P,
		t.Token_MERGE, t.Token_EXPLAIN:
		classifyQuery(w, first, s, level)
	case t.Token_BEGIN_P, t.Token_START, t.Token_COMMIT, t.Token_END_P, t.Token_ROLLBACK, t.Token_ABORT_P,
		t.Token_SAVEPOINT, t.Token_RELEASE, t.Token_PREPARE:
		classifyTransaction(w, s)
	case t.Token_CREATE, t.Token_ALTER, t.Token_DROP, t.Token_COMMENT, t.Token_GRANT, t.Token_REVOKE, t.Token_SECURITY,
		t.Token_REASSIGN, t.Token_IMPORT_P, t.Token_REFRESH:
		if classifyDDL(w, s); s.Kind == DDL && w.switchesTriggers() {
			s.Flags |= SwitchesTriggers
		}
	default:
		classifyOther(w, s, level)
	}
	mentions(w, s)
	slots(w, s)
	calls(w, s)
	effects(w, s)
	settings(w, s)
	rowLocks(w, s)
	hide(w, s)
	protect(w, s)
	setval(w, s)
	advisory(w, s)
	tableLocks(w, s)
	return s
}

// classifyDo says what a DO is, once its Body is read.
func classifyDo(s *Statement) {
	obscure := s.Body.Effects&Obscure != 0
	if s.Body.Commands |= Anonymous; obscure || s.Body.Commands&Listens != 0 {
		s.Flags |= MayListen
	}
	if obscure || s.Body.Commands&ChangesRoles != 0 {
		s.Kind, s.Flags = DDL, s.Flags|Roles
	}
}

// classifyOther is for statements known by their first word.
func classifyOther(w words, s *Statement, level int) {
	switch w.At(0) {
	case t.Token_COPY:
		classifyCopy(w, s, level)
	case t.Token_CALL, t.Token_TRUNCATE, t.Token_DO:
		s.Kind = Write
		s.catalog(w, 1)
	case t.Token_LOCK_P:
		s.Kind, s.Flags = Read, BlockOnly
		s.catalog(w, 1)
	case t.Token_EXECUTE:
		s.Kind = Read
	case t.Token_FETCH, t.Token_MOVE:
		s.Kind, s.Flags = Read, Lasting
	case t.Token_DECLARE:
		s.Kind, s.Flags = Read, BlockOnly
		if i := w.Find(t.Token_HOLD); i > 0 && w.At(i-1) == t.Token_WITH {
			s.Flags = Temporary | Holds
		}
	case t.Token_CLOSE, t.Token_SHOW, t.Token_RESET, t.Token_DISCARD, t.Token_DEALLOCATE:
		s.Kind = Session
		switch w.At(0) {
		case t.Token_RESET, t.Token_DISCARD:
			if w.At(1) == t.Token_ALL {
				s.Flags |= ResetsAll
			}
			if w.Is(0, t.Token_DISCARD, t.Token_ALL) {
				s.Flags |= DiscardsAll
			}
		case t.Token_DEALLOCATE:
			s.Flags |= Lasting
			if w.At(1) == t.Token_ALL || w.At(2) == t.Token_ALL {
				s.Flags |= DeallocatesAll
			}
		case t.Token_CLOSE:
			if w.At(1) != t.Token_ALL { // which pools say
				s.Flags |= Lasting
			}
		case t.Token_SHOW:
			s.Flags |= Show
		}
	case t.Token_LISTEN, t.Token_NOTIFY, t.Token_UNLISTEN:
		s.Kind, s.Flags = Session, Temporary
		if w.At(0) == t.Token_LISTEN {
			s.Channel = identifier(w.Word(1))
		} else if w.At(0) == t.Token_NOTIFY {
			s.Flags |= Notifies
		}
	case t.Token_SET:
		classifySet(w, s)
	case t.Token_VACUUM, t.Token_ANALYZE, t.Token_ANALYSE, t.Token_CHECKPOINT, t.Token_CLUSTER, t.Token_REINDEX, t.Token_LOAD:
		s.Kind = Local
		if w.At(0) == t.Token_REINDEX && w.Has(t.Token_CONCURRENTLY) {
			s.Flags |= Everywhere
		}
		if w.At(0) == t.Token_VACUUM || w.At(0) == t.Token_ANALYZE || w.At(0) == t.Token_ANALYSE {
			s.Analysis = w.analysis()
		}
		if w.At(0) != t.Token_ANALYZE && w.At(0) != t.Token_ANALYSE && w.At(0) != t.Token_LOAD {
			s.Flags, s.Verb = s.Flags|Maintains, w.Folded(0)
		}
		if s.catalog(w, 1); w.At(0) == t.Token_CLUSTER && !s.Has(Exclusive) {
			classifyCluster(w, s)
		}
	case t.Token_IDENT: // keywords that are newer than the lexer
		switch w.Folded(0) {
		case repackVerb:
			classifyRepack(w, s)
		case "wait":
			s.Kind = Local
		}
	}
}

// identifier is what PostgreSQL makes of a name, if that does not depend on the locale; else empty.
func identifier(word string) string {
	if !strings.HasPrefix(word, `"`) && strings.ContainsFunc(word, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return ""
	}
	return catalogName(word)
}

// catalogName is identifier, but takes unquoted letters beyond ASCII as they are, as PostgreSQL does in UTF-8.
func catalogName(word string) string {
	if _, quoted := pgname.Unquote(word); !quoted && strings.ContainsRune(word, '"') || !utf8.ValidString(word) { // the first is U&"…"
		return ""
	}
	return pgname.Clip(pgname.Read(word))
}

func classifySet(w words, s *Statement) {
	s.Kind = Session
	characteristics := w.Has(t.Token_CHARACTERISTICS)
	if w.At(1) != t.Token_TRANSACTION && w.At(2) != t.Token_TRANSACTION && !characteristics {
		return
	}
	accessMode(w, s)
	if characteristics && s.Has(AccessMode) {
		s.Flags |= ShowsReadOnly
	}
}

func accessMode(w words, s *Statement) {
	for i := range w.Tokens {
		switch {
		case w.Is(i, t.Token_READ, t.Token_ONLY):
			s.Flags |= AccessMode | ReadOnly
		case w.Is(i, t.Token_READ, t.Token_WRITE):
			s.Flags = s.Flags&^ReadOnly | AccessMode
		}
	}
}

func classifyTransaction(w words, s *Statement) {
	if w.Is(len(w.Tokens)-2, t.Token_AND, t.Token_CHAIN) {
		s.Flags |= Chain
	}
	prepared := w.At(1) == t.Token_PREPARED
	switch w.At(0) {
	case t.Token_BEGIN_P:
		s.Kind, s.Verb = Begin, "begin"
		accessMode(w, s)
	case t.Token_START:
		if w.At(1) == t.Token_TRANSACTION {
			s.Kind, s.Verb = Begin, "start transaction"
			accessMode(w, s)
		}
	case t.Token_COMMIT, t.Token_END_P:
		s.Kind = Commit
	case t.Token_ROLLBACK, t.Token_ABORT_P:
		s.Kind = Rollback
		if w.Has(t.Token_TO) {
			s.Kind = Savepoint
		}
	case t.Token_SAVEPOINT, t.Token_RELEASE:
		s.Kind = Savepoint
	case t.Token_PREPARE:
		s.Kind, s.Flags = Session, Lasting
		if w.At(1) == t.Token_TRANSACTION && w.At(2) != t.Token_AS && w.At(2) != '(' {
			s.Kind, s.Flags = PrepareTx, 0
		} else {
			s.Prepares = strings.Clone(catalogName(w.Word(1)))
		}
	}
	if prepared && w.At(0) != t.Token_END_P && w.At(0) != t.Token_ABORT_P {
		s.Kind = FinishPrepared
	}
	if s.Kind == PrepareTx || s.Kind == FinishPrepared {
		gid, plain := sqltoken.Plain(w.Word(2))
		if s.GID = gid; !plain {
			s.Kind, s.Why = Refused, "the identifier of a prepared transaction must be a plain string literal"
		}
		if w.At(0) == t.Token_COMMIT {
			s.Flags |= Commits
		}
	}
}

// mentions looks for names of things that mtm must show otherwise than PostgreSQL has them.
func mentions(w words, s *Statement) {
	for i, tok := range w.Tokens {
		if tok.Code == t.Token_IDENT && w.At(i+1) == '(' && unpreparable[w.Folded(i)] {
			s.Flags |= Temporary
		}
		if s.Kind == Session && strings.HasPrefix(w.Folded(i), `u&"`) { // whatever it spells
			s.Flags |= ShowsReadOnly
		}
		if tok.End-tok.Start < len("transaction_read_only") {
			continue
		}
		if tok.End-tok.Start > 64 {
			continue
		}
		switch word := w.Word(i); {
		case containsFold(word, "transaction_read_only"):
			s.Flags |= ShowsReadOnly
		case containsFold(word, "pg_prepared_statements"):
			s.Flags |= ShowsPrepared
		}
	}
	if w.Is(0, t.Token_SHOW, t.Token_ALL) {
		s.Flags |= ShowsReadOnly
	}
}

// unpreparable has the functions after which PostgreSQL does not prepare a transaction.
var unpreparable = map[string]bool{"pg_notify": true, "pg_export_snapshot": true}

// containsFold is strings.Contains for ASCII letters of any case; part is in lower case.
func containsFold(s, part string) bool { return strings.Contains(pgname.Fold(s), part) }

// catalog notes that the table named from token i on is one of PostgreSQL's own.
func (s *Statement) catalog(w words, i int) {
	for ; i < len(w.Tokens); i++ {
		if name, _ := w.value(i); w.isName(i) && strings.HasPrefix(name, "pg_") {
			s.Flags |= Exclusive
			return
		}
	}
}
