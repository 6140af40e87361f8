package procedure

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Beyond these bounds, a CALL or DO cannot commit.
const (
	maxCallees = 200 // names that one statement reaches
	maxBlocks  = 8   // DO within DO
)

// rewriter makes the sources of the copies for one statement. Its additions have no line break, so that errors keep their line numbers.
type rewriter struct {
	st   *Statement
	find func(written string) []original

	found   []*family
	within  *family // whose code is being rewritten, or nil for the client's
	commits bool    // a COMMIT or ROLLBACK was found
}

func newRewriter(st *Statement, find func(string) []original) *rewriter {
	return &rewriter{st: st, find: find}
}

// statement returns the changes to the client's statement, and the family that it calls, if it is a CALL. ok is false if it cannot commit, or
// need not. A copy's name depends on what its code calls, so the first round only finds that.
func (w *rewriter) statement() (patches []statement.Patch, top *family, ok bool) {
	for range 2 {
		for _, f := range w.families() {
			f.nameCopies()
		}
		if w.within = nil; w.st.source.At(w.st.first) == t.Token_DO {
			patches = w.redirectDo(w.st.source, w.st.first, 0)
		} else if p, f := w.redirectCall(w.st.source, w.st.first); f != nil {
			patches, top = []statement.Patch{p}, f
		}
		for i := 0; i < len(w.found); i++ {
			w.copyAll(w.found[i])
		}
	}
	return patches, top, patches != nil && (w.commits || w.st.Always)
}

// families returns those that get copies.
func (w *rewriter) families() []*family {
	return slices.DeleteFunc(slices.Clone(w.found), func(f *family) bool { return len(f.originals) == 0 })
}

// redirectCall returns the change with which the CALL at token i runs a copy, and its family, which is nil if there is no copy.
func (w *rewriter) redirectCall(s source, i int) (statement.Patch, *family) {
	c, last, ok := s.callee(i)
	if !ok || w.within == nil && w.st.converted && !plan.IsASCII(c.written) {
		return statement.Patch{}, nil
	}
	at := slices.IndexFunc(w.found, func(f *family) bool { return f.callee == c })
	if at < 0 {
		if at = len(w.found); at == maxCallees {
			return statement.Patch{}, nil
		}
		w.found = append(w.found, newFamily(c, w.find(c.written), w.st.Always && s.Source == w.st.source.Source))
	}
	f := w.found[at]
	if w.within != nil && !slices.Contains(w.within.calls, f) {
		w.within.calls = append(w.within.calls, f)
	}
	if len(f.originals) == 0 {
		return statement.Patch{}, nil
	}
	return s.instead(i+1, last, f.call()), f
}

// redirectDo returns the changes with which the DO at token i runs code with hooks, or nil.
func (w *rewriter) redirectDo(s source, i, depth int) []statement.Patch {
	code, at, ok := s.block(i)
	if !ok || depth == maxBlocks {
		return nil
	}
	inner, ok := lex(code)
	if !ok || !inner.isBlock() {
		return nil
	}
	patches := w.hooks(inner, depth+1)
	hooked := apply(inner, patches)
	literal := plan.Literal(hooked)
	if s.Word(at)[0] != '$' {
		return []statement.Patch{s.instead(at, at, " "+literal)}
	}
	// Each change stays a patch of its own, so that an error's position can be traced back.
	tag, old, token := literal[:(len(literal)-len(hooked))/2], (len(s.Word(at))-len(code))/2, s.Tokens[at]
	for n := range patches {
		patches[n].At += token.Start + old
	}
	return slices.Concat([]statement.Patch{{At: token.Start, Len: old, Text: " " + tag}}, patches, []statement.Patch{{At: token.End - old, Len: old, Text: tag}})
}

func (w *rewriter) copyAll(f *family) {
	w.within, f.copies = f, make([]string, len(f.originals))
	for i, o := range f.originals {
		if o.Procedure {
			f.copies[i] = w.copy(o, f.sources[i])
		}
	}
}

// copy returns the source of a copy. It is in a block that has the original's name, with which the code may qualify a parameter.
func (w *rewriter) copy(o original, s source) string {
	var opening strings.Builder
	opening.WriteString("<<" + pgx.Identifier{o.Name}.Sanitize() + ">> DECLARE ")
	for i, name := range o.Parameters {
		if name != "" && name != "found" { // PL/pgSQL's own variable hides that parameter
			_, _ = fmt.Fprintf(&opening, "%s ALIAS FOR $%d; ", pgx.Identifier{name}.Sanitize(), i+1)
		}
	}
	_, _ = fmt.Fprintf(&opening, "found ALIAS FOR found; BEGIN IF mtm.check_call('%d') THEN END IF; ", o.OID) // PERFORM would change FOUND and ROW_COUNT
	first, last, closing := 0, len(s.Tokens)-1, "; END"
	for s.Word(first) == "#" && first+3 < last { // an option of the compiler
		first += 3
	}
	if s.At(last) == ';' {
		closing = " END"
	}
	return apply(s, slices.Concat([]statement.Patch{s.before(first, opening.String())}, w.hooks(s, 0), []statement.Patch{s.behind(last, closing)}))
}

func apply(s source, patches []statement.Patch) string {
	slices.SortStableFunc(patches, func(a, b statement.Patch) int { return cmp.Compare(a.At, b.At) })
	return statement.Apply(s.Source, patches)
}

// commit is a COMMIT with its hooks. No semicolon parts a hook from its COMMIT, so text that takes one for a part of an expression takes both.
// The second COMMIT ends the last hook's transaction, so that the code can still begin the next with SET TRANSACTION.
const commit = " IF mtm.arm_commit(mtm.call_slot()) IS NOT NULL THEN %[1]s; END IF; IF mtm.await_commit(mtm.call_slot()) THEN %[1]s; END IF;"

// hooks returns the changes to all statements that end a transaction, may lead to one, or use an advisory lock.
func (w *rewriter) hooks(s source, depth int) (patches []statement.Patch) {
	starts := s.starts()
	for i := range s.Tokens {
		switch {
		case !s.BeginsCommand(i):
		case s.ends(i):
			if w.commits = true; s.At(i) == t.Token_COMMIT {
				verb, end := "COMMIT", s.semicolon(i)
				if s.Is(i+1, t.Token_AND, t.Token_CHAIN) {
					verb = "COMMIT AND CHAIN"
				}
				patches = append(patches, s.instead(i, end, fmt.Sprintf(commit, verb)+strings.Repeat("\n", strings.Count(s.Span(i, end), "\n"))))
			}
		case s.leads(i) && starts[i]:
			patches = append(patches, w.redirect(s, i, depth)...)
		case s.leads(i): // a name, which in quotes cannot be a statement after all
			patches = append(patches, s.instead(i, i, ` "`+s.Folded(i)+`" `))
		}
	}
	return append(patches, s.clusterLocks(w.st.Redirects)...)
}

// guarded ends a subtransaction around a CALL or DO. Its handler catches nothing.
const guarded = " EXCEPTION WHEN SQLSTATE 'MTM00' THEN RAISE; END;"

// redirect puts the CALL or DO at token i into a subtransaction, unless it can lead to code with hooks. A CALL leads to a copy only while its
// name means what it did when the copy was made.
func (w *rewriter) redirect(s source, i, depth int) []statement.Patch {
	end := min(s.semicolon(i), len(s.Tokens)-1)
	if s.At(i) == t.Token_DO {
		if patches := w.redirectDo(s, i, depth); patches != nil {
			return patches
		}
	} else if p, f := w.redirectCall(s, i); f != nil {
		otherwise := fmt.Sprintf(" IF mtm.resolution(%s, pg_catalog.current_schemas(true)) OPERATOR(pg_catalog.<>) '%d' THEN BEGIN %s%s ELSE ",
			plan.Literal(f.written), f.originals[0].Resolution, s.oneLine(i, end), guarded)
		return []statement.Patch{s.before(i, otherwise), p, s.behind(end, " END IF;")}
	}
	return []statement.Patch{s.before(i, " BEGIN "), s.behind(end, guarded)}
}
