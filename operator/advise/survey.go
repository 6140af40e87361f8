package advise

import (
	"fmt"
	"slices"
	"strings"

	"mtm/admin/overview"
	"mtm/internal/text/units"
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

	tables     tables
	routines   map[string]bool // the names of those that belong to no extension
	sources    []*source
	shapes     map[[2]string]*runs // by role and shape
	oidColumns []oidColumn
	activity   activity

	recordedFor        float64 // seconds since pg_stat_statements was reset
	mostlySerializable bool    // by a default, or in the blocks of some role
}

func (s *survey) onNode() bool { return s.mtmdRole != "" }

func (s *survey) add(kind Kind, object string) {
	if s.objects[kind] == nil {
		s.objects[kind] = &objects{}
	}
	s.objects[kind].add(object)
}

func (s *survey) gap(kind GapKind, what, remedy string) {
	s.gaps = append(s.gaps, Gap{kind, overview.Printable(what), remedy})
}

func (s *survey) report() *Report {
	s.mostlySerializable = s.objects[Serializable] != nil // so far only defaults have been noted
	s.matchSources()
	if columns := s.objects[processIDColumn]; columns != nil && s.objects[fetchesProcessID] != nil {
		for _, object := range slices.Concat(columns.names, s.objects[fetchesProcessID].names) {
			s.add(processID, object)
		}
	}
	if s.objects[Serializable] != nil {
		s.objects[SerializableNotify] = s.objects[notifies]
		s.objects[SerializableUnpreparable] = s.objects[unpreparable]
	}
	if names := s.unread.names; len(names) > 0 {
		const examples = 3
		s.gap(TextUnread, fmt.Sprintf("%s in another language, too long or malformed, such as %s",
			units.Count(len(names), "text"), strings.Join(names[:min(len(names), examples)], ", ")), "review them yourself")
	}
	r := &Report{Findings: []Finding{}, Gaps: append([]Gap{}, s.gaps...), Statements: s.statements, OneOff: s.oneOff}
	for _, f := range advice {
		if found := s.objects[f.Kind]; found != nil {
			f.Objects = slices.SortedStableFunc(slices.Values(found.names), definitionsFirst)
			if (f.Kind == SerializableNotify || f.Kind == SerializableUnpreparable) && !s.mostlySerializable {
				f.Level = Care // nothing shows that one transaction does both
			}
			r.Findings = append(r.Findings, f)
		}
	}
	slices.SortStableFunc(r.Findings, func(a, b Finding) int { return slices.Index(levels, a.Level) - slices.Index(levels, b.Level) })
	r.conclude(overview.Printable(s.activity.Database))
	return r
}

// ofStatement begins the name of an object that is a recorded statement.
const ofStatement = "statement "

// definitionsFirst orders the catalog's objects by name, and leaves the statements behind them in their order.
func definitionsFirst(a, b string) int {
	key := func(object string) string {
		if strings.HasPrefix(object, ofStatement) {
			return "\xff"
		}
		return object
	}
	return strings.Compare(key(a), key(b))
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
