package advise

import (
	"fmt"
	"strings"

	"mtm/internal/cluster/overview"
)

// objects is a set of names, in the order in which they were found.
type objects struct {
	names []string
	seen  map[string]bool
}

func (o *objects) add(name string) {
	if o.seen == nil {
		o.seen = map[string]bool{}
	}
	if !o.seen[name] {
		o.seen[name] = true
		o.names = append(o.names, overview.Printable(name))
	}
}

// survey gathers what is read, and makes the report of it.
type survey struct {
	mtmdRole   string // empty if the database is not replicated
	mtmd       author // what the statements of that role are
	objects    map[Kind]*objects
	unread     objects
	gaps       []Gap
	statements int
	oneOff     int
}

func (s *survey) onNode() bool { return s.mtmdRole != "" }

func (s *survey) add(kind Kind, object string) {
	if s.objects[kind] == nil {
		s.objects[kind] = &objects{}
	}
	s.objects[kind].add(object)
}

// match notes what the rules have found in an object. whole says that they saw all of it.
func (s *survey) match(object string, kinds []Kind, whole bool) {
	for _, kind := range kinds {
		s.add(kind, object)
	}
	if !whole {
		s.unread.add(object)
	}
}

func (s *survey) gap(kind GapKind, what, remedy string) {
	s.gaps = append(s.gaps, Gap{kind, overview.Printable(what), remedy})
}

func (s *survey) report() *Report {
	if s.objects[Serializable] != nil {
		s.objects[SerializableNotify] = s.objects[notifies]
		s.objects[SerializableUnpreparable] = s.objects[unpreparable]
	}
	if names := s.unread.names; len(names) > 0 {
		const examples = 3
		s.gap(TextUnread, fmt.Sprintf("%s in another language, too long or malformed, such as %s",
			count(len(names), "text"), strings.Join(names[:min(len(names), examples)], ", ")), "review them yourself")
	}
	r := &Report{Verdict: ManyWriters, Findings: []Finding{}, Gaps: append([]Gap{}, s.gaps...), Statements: s.statements, OneOff: s.oneOff}
	for _, f := range advice {
		if found := s.objects[f.Kind]; found != nil {
			f.Objects = found.names
			r.Findings = append(r.Findings, f)
		}
	}
	if r.kinds(OneWriter) > 0 {
		r.Verdict = ChooseOneWriter
	}
	r.Summary = r.summary()
	return r
}

// shorten puts a statement on one line of at most MaxStatement characters.
func shorten(text string) string {
	const more = "..."
	runes := []rune(strings.Join(strings.Fields(text), " "))
	if len(runes) <= MaxStatement {
		return string(runes)
	}
	return string(runes[:MaxStatement-len(more)]) + more
}
