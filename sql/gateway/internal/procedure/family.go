package procedure

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// original is a user's routine, as calleesSQL selects it.
type original struct {
	OID          uint32
	Schema, Name string
	Stem         string // as much of Name as a copy's name has room for
	Procedure    bool
	// Copyable is true if it is in PL/pgSQL, and has neither SECURITY DEFINER nor SET, under which PostgreSQL forbids COMMIT.
	Copyable bool
	Inputs   string // no two routines of one name and schema have the same
	Types    []uint32
	// Parameters has their names, of which some may be empty. It is empty if all are.
	Parameters []string
	Defaults   int
	Variadic   uint32 // the type of the elements, or 0
	Source     string
	Resolution int64 // mtm.resolution of the name
}

// typesFor returns the types that a call with n positional arguments must have, or false if it cannot mean o.
func (o original) typesFor(n int) ([]uint32, bool) {
	last := len(o.Types) - 1
	if o.Variadic != 0 && n > last {
		return slices.Concat(o.Types[:last], slices.Repeat([]uint32{o.Variadic}, n-last)), true
	}
	if n > len(o.Types) || n+o.Defaults < len(o.Types) {
		return nil, false
	}
	return o.Types[:n], true
}

// schemasOf returns the schemas of routines that are in the order of the path.
func schemasOf(routines []original) (schemas []string) {
	for _, o := range routines {
		schemas = append(schemas, o.Schema)
	}
	return slices.Compact(schemas)
}

// unhidden leaves out each routine that ties with one of an earlier schema.
func unhidden(routines []original, ties func(a, b original) bool) (rest []original) {
	for _, o := range routines {
		if !slices.ContainsFunc(rest, func(earlier original) bool { return earlier.Schema != o.Schema && ties(earlier, o) }) {
			rest = append(rest, o)
		}
	}
	return rest
}

// contenders returns those of routines among which a call with n positional arguments gets the same one if all are in one schema. n is -1 if
// that is not known. The result is empty if there are none such. byCount is true if it depends on n.
func contenders(routines []original, n int) (rest []original, byCount bool) {
	rest = unhidden(routines, func(a, b original) bool {
		return slices.Equal(a.Types, b.Types) && slices.Equal(a.Parameters, b.Parameters) && a.Defaults == b.Defaults && a.Variadic == b.Variadic
	})
	if byCount = n >= 0 && len(schemasOf(rest)) > 1; byCount {
		rest = unhidden(slices.DeleteFunc(rest, func(o original) bool { _, fits := o.typesFor(n); return !fits }), func(a, b original) bool {
			first, _ := a.typesFor(n)
			second, _ := b.typesFor(n)
			return slices.Equal(first, second)
		})
	} else if len(schemasOf(slices.DeleteFunc(slices.Clone(rest), func(o original) bool { return !o.Procedure }))) > 1 {
		return nil, false
	}
	if len(unhidden(rest, func(a, b original) bool { return a.Inputs == b.Inputs })) < len(rest) {
		return nil, false
	}
	return rest, byCount
}

// family is the routines that a CALL may mean. Their copies have one name, so that PostgreSQL chooses among them as usual.
type family struct {
	callee
	// origin tells the family from others of its name: it has the schemas, and the number of arguments if that matters.
	origin string
	// searched has all schemas in which the name was found, on which the callers' code depends.
	searched string
	// originals is empty unless all the procedures can be copied, and one needs it.
	originals []original
	sources   []source
	calls     []*family

	identity, name string
	copies         []string // their sources
}

func newFamily(c callee, routines []original, always bool) *family {
	originals, byCount := contenders(routines, c.arguments)
	f := &family{callee: c, origin: fmt.Sprintf("%+q", schemasOf(originals)), searched: fmt.Sprintf("%+q", schemasOf(routines))}
	if byCount {
		f.origin += fmt.Sprint(c.arguments)
	}
	sources, controls := make([]source, len(originals)), always
	for i, o := range originals {
		if !o.Procedure {
			continue
		}
		var ok bool
		if sources[i], ok = lex(o.Source); !ok || !o.Copyable || !sources[i].isBlock() {
			return f
		}
		controls = controls || sources[i].controls()
	}
	if controls {
		f.originals, f.sources = originals, sources
	}
	return f
}

// nameCopies gives the copies a name that is the same on all nodes. It differs between search paths only if they lead to other code.
func (f *family) nameCopies() {
	seen, elsewhere := map[*family]bool{f: true}, map[string]bool{}
	for due := slices.Clone(f.calls); len(due) > 0; due = due[1:] {
		next := due[0]
		if !next.qualified && next.searched != f.origin {
			elsewhere[next.searched] = true
		}
		if !seen[next] {
			seen[next], due = true, append(due, next.calls...)
		}
	}
	f.identity = fmt.Sprintf("%+q %s %s", f.originals[0].Name, f.origin, slices.Sorted(maps.Keys(elsewhere)))
	digest := sha256.Sum256([]byte(f.identity))
	f.name = f.originals[0].Stem + "_" + strings.ToLower(base32.StdEncoding.EncodeToString(digest[:5]))
}

// call is the copies' name in a CALL.
func (f *family) call() string { return " mtm." + pgx.Identifier{f.name}.Sanitize() }

func (f *family) oids() (oids []uint32) {
	for _, o := range f.originals {
		oids = append(oids, o.OID)
	}
	return oids
}
