package procedure

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/sql/statement"
)

// Beyond these bounds, a CALL or DO cannot commit.
const (
	maxCallees = 200 // names that one statement reaches
	maxBlocks  = 8   // DO within DO
)

// original is a user's procedure.
type original struct {
	OID uint32
	// Copyable is true if it is in PL/pgSQL, and has neither SECURITY DEFINER nor SET, under which PostgreSQL forbids COMMIT.
	Copyable bool
	Variadic bool
	// Parameters has their names, of which some may be empty.
	Parameters []string
	Source     string
}

// copied is a copy that is to be made.
type copied struct {
	original     uint32
	name, source string
}

// rewriter makes the copies for one statement. Its additions have no line break, so that errors keep their line numbers.
type rewriter struct {
	slot   int
	prefix string // of the copies' names
	find   func(callee) []original

	// names has the copies' name for each callee, or "" if it has none. All overloads get one name, so that PostgreSQL chooses among them as usual.
	names   map[callee]string
	copies  []copied
	written []string // pairs of a copy's name and what the CALL had
	commits bool     // a COMMIT or ROLLBACK was found
}

// statement returns the change to a client's CALL or DO. ok is false if it cannot commit, or need not.
func (w *rewriter) statement(text string) (p statement.Patch, ok bool) {
	s, ok := lex(text)
	i := 0
	for s.at(i) == ';' {
		i++
	}
	if !ok || !s.leads(i) {
		return p, false
	}
	w.names = map[callee]string{}
	if s.at(i) == t.Token_DO {
		p, ok = w.redirectDo(s, i, 0)
		p.Text = " " + dollarQuoted(w.outermost("DO", p.Text))
		return p, ok && w.commits
	}
	c, last, ok := s.callee(i)
	if !ok {
		return p, false
	}
	originals, sources := w.read(c)
	name := w.name("top", s.span(i+1, last))
	for n, o := range originals {
		inner := w.name(fmt.Sprint("top", n), s.span(i+1, last))
		code := w.copy(c, o, sources[n])
		w.copies = append(w.copies, copied{o.OID, inner, code}, copied{o.OID, name, w.outermost("CALL", "mtm."+inner+"("+o.arguments()+")")})
	}
	return s.instead(i+1, last, " mtm."+name), w.commits
}

// outermostMark is in the statement by which the outermost code runs the user's.
const outermostMark = " /* mtm's outermost */ "

// outermost is the code that the client's statement runs. It has none of the user's text, which could leave it without its last commit.
func (w *rewriter) outermost(verb, rest string) string {
	return "BEGIN " + verb + outermostMark + rest + "; " + w.commit("COMMIT") + " SET TRANSACTION READ ONLY; END"
}

func (o original) arguments() string {
	var list []string
	for i := range o.Parameters {
		list = append(list, fmt.Sprint("$", i+1))
	}
	if o.Variadic {
		list[len(list)-1] = "VARIADIC " + list[len(list)-1]
	}
	return strings.Join(list, ", ")
}

// name returns the name of a copy, and notes what errors are to say in its place.
func (w *rewriter) name(suffix, written string) string {
	name := w.prefix + suffix + "_"
	w.written = append(w.written, "mtm."+name, written, name, written)
	return name
}

// read returns nothing unless all overloads can be copied, and one needs it.
func (w *rewriter) read(c callee) ([]original, []source) {
	originals, controls := w.find(c), false
	sources := make([]source, len(originals))
	for i, o := range originals {
		var ok bool
		if sources[i], ok = lex(o.Source); !ok || !o.Copyable || !sources[i].isBlock() {
			return nil, nil
		}
		controls = controls || sources[i].controls()
	}
	if !controls {
		return nil, nil
	}
	return originals, sources
}

// redirectCall returns the change with which the CALL at token i runs a copy.
func (w *rewriter) redirectCall(s source, i int) (p statement.Patch, ok bool) {
	c, last, ok := s.callee(i)
	if _, known := w.names[c]; ok && !known && len(w.names) < maxCallees {
		originals, sources := w.read(c)
		if w.names[c] = ""; len(originals) > 0 {
			w.names[c] = w.name(strconv.Itoa(len(w.names)), s.span(i+1, last))
		}
		for n, o := range originals {
			code := w.copy(c, o, sources[n])
			w.copies = append(w.copies, copied{o.OID, w.names[c], code})
		}
	}
	if !ok || w.names[c] == "" {
		return p, false
	}
	return s.instead(i+1, last, " mtm."+w.names[c]), true
}

// redirectDo returns the change with which the DO at token i runs code with hooks.
func (w *rewriter) redirectDo(s source, i, depth int) (p statement.Patch, ok bool) {
	code, at, ok := s.block(i)
	if !ok || depth == maxBlocks {
		return p, false
	}
	inner, ok := lex(code)
	if !ok || !inner.isBlock() {
		return p, false
	}
	return s.instead(at, at, " "+dollarQuoted(apply(inner, w.hooks(inner, depth+1)))), true
}

// copy returns the source of a copy. It is in a block that has the original's name, with which the code may qualify a parameter.
func (w *rewriter) copy(c callee, o original, s source) string {
	var opening strings.Builder
	opening.WriteString("<<" + pgx.Identifier{c.name}.Sanitize() + ">> DECLARE ")
	for i, name := range o.Parameters {
		if name != "" {
			_, _ = fmt.Fprintf(&opening, "%s ALIAS FOR $%d; ", pgx.Identifier{name}.Sanitize(), i+1)
		}
	}
	if !slices.Contains(o.Parameters, "found") {
		opening.WriteString("found ALIAS FOR found; ")
	}
	opening.WriteString("BEGIN " + hook(fmt.Sprintf("check_call('%d', %t)", o.OID, c.schema == "")))
	first, last, closing := 0, len(s.tokens)-1, "; END"
	for s.word(first) == "#" && first+3 < last { // an option of the compiler
		first += 3
	}
	if s.at(last) == ';' {
		closing = " END"
	}
	return apply(s, slices.Concat([]statement.Patch{s.before(first, opening.String())}, w.hooks(s, 0), []statement.Patch{s.behind(last, closing)}))
}

func apply(s source, patches []statement.Patch) string {
	slices.SortStableFunc(patches, func(a, b statement.Patch) int { return cmp.Compare(a.At, b.At) })
	return statement.Apply(s.text, patches)
}

// hook is a statement that calls a function of schema mtm. PERFORM would change FOUND and ROW_COUNT.
func hook(call string) string { return " IF mtm." + call + " THEN END IF; " }

// commit is a COMMIT with its hooks. No semicolon parts a hook from its COMMIT, so text that takes one for a part of an expression takes both.
// The second COMMIT ends the last hook's transaction, so that the code can still begin the next with SET TRANSACTION.
func (w *rewriter) commit(verb string) string {
	return fmt.Sprintf(" IF mtm.arm_commit(%[1]d) IS NOT NULL THEN %[2]s; END IF; IF mtm.await_commit(%[1]d) THEN %[2]s; END IF;", w.slot, verb)
}

// hooks returns the changes to all statements that end a transaction, or may lead to one.
func (w *rewriter) hooks(s source, depth int) (patches []statement.Patch) {
	for i := range s.tokens {
		switch {
		case !s.begins(i):
		case s.ends(i):
			if w.commits = true; s.at(i) == t.Token_COMMIT {
				verb, end := "COMMIT", s.semicolon(i)
				if s.follow(i+1, t.Token_AND, t.Token_CHAIN) {
					verb = "COMMIT AND CHAIN"
				}
				patches = append(patches, s.instead(i, end, w.commit(verb)+strings.Repeat("\n", strings.Count(s.span(i, end), "\n"))))
			}
		case s.leads(i):
			patches = append(patches, w.redirect(s, i, depth)...)
		}
	}
	return patches
}

// redirect puts the CALL or DO at token i into a subtransaction, unless it can lead to code with hooks.
func (w *rewriter) redirect(s source, i, depth int) []statement.Patch {
	var p statement.Patch
	var ok bool
	if s.at(i) == t.Token_CALL {
		p, ok = w.redirectCall(s, i)
	} else {
		p, ok = w.redirectDo(s, i, depth)
	}
	if ok {
		return []statement.Patch{p}
	}
	return []statement.Patch{s.before(i, " BEGIN "), s.behind(min(s.semicolon(i), len(s.tokens)-1), " EXCEPTION WHEN SQLSTATE 'MTM00' THEN RAISE; END;")}
}
