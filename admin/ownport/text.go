package ownport

import (
	"regexp"
	"slices"
	"strings"
)

// The marks in pg_hba.conf.
const (
	// KeepMark, at the end of a rule, keeps it from being narrowed.
	KeepMark = "# mtm: keep"

	addedMark    = " # mtm: narrowed"
	originalMark = "# mtm: was: "
)

// listField is a field of a rule: entries, which may be quoted, with commas between them.
const listField = `((?:"[^"]*"|,[ \t]*|[^ \t",#])+)`

// ruleFields are a rule's type, databases and users, and the rest.
var ruleFields = regexp.MustCompile(`^[ \t]*` + strings.Repeat(listField+`[ \t]+`, 3) + `(.*)$`)

// plainName needs no quotes, unless it is a keyword.
var (
	plainName = regexp.MustCompile(`^\w+$`)
	keywords  = []string{everyone, "replication", "sameuser", "samerole", "samegroup"}
)

func quote(name string) string {
	if plainName.MatchString(name) && !slices.Contains(keywords, name) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// quoteEntry is quote for an entry that may name a group.
func quoteEntry(entry string) string {
	if group, is := strings.CutPrefix(entry, "+"); is {
		return "+" + quote(group)
	}
	return quote(entry)
}

// narrowed replaces the rules of a file that begin in the lines of changes. It also returns the lines that it has added.
func narrowed(text string, changes map[int]narrowing) (_ string, added []string) {
	var out strings.Builder
	lines := slices.Collect(strings.Lines(text))
	for first := 0; first < len(lines); {
		rule, count := joinContinued(lines[first:])
		original := lines[first : first+count]
		n, changed := changes[first+1]
		followsAdded := first > 0 && isAdded(lines[first-1])
		first += count
		rule, wasAdded := strings.CutSuffix(rule, addedMark)
		f := ruleFields.FindStringSubmatch(rule)
		if !changed || f == nil || strings.Contains(rule, KeepMark) {
			out.WriteString(strings.Join(original, ""))
			continue
		}
		add := func(databases, users string) {
			line := strings.Join([]string{f[1], databases, users, f[4]}, " ")
			added = append(added, line)
			out.WriteString(line + addedMark + "\n")
		}
		if !wasAdded || !followsAdded { // otherwise this is the rule for local databases, and the one before it admits the privileged roles
			add(f[2], strings.Join(n.users, ","))
		}
		if len(n.databases) > 0 {
			add(strings.Join(n.databases, ","), f[3])
		}
		if !wasAdded {
			out.WriteString(originalMark + strings.Join(original, originalMark))
		}
	}
	return out.String(), added
}

// joinContinued gives the rule that begins in the first of lines, and how many lines it takes.
func joinContinued(lines []string) (rule string, count int) {
	var joined strings.Builder
	for continued := true; continued && count < len(lines); count++ {
		var line string
		line, continued = strings.CutSuffix(strings.TrimRight(lines[count], "\r\n"), `\`)
		joined.WriteString(line)
	}
	return joined.String(), count
}

func isAdded(line string) bool { return strings.HasSuffix(strings.TrimRight(line, "\r\n"), addedMark) }

// restored undoes narrowed.
func restored(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if !isAdded(line) {
			out.WriteString(strings.TrimPrefix(line, originalMark))
		}
	}
	return out.String()
}
