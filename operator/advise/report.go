package advise

import (
	"fmt"
	"strings"
)

const (
	// MaxStatement is the number of characters to which a statement is cut where it names an object.
	MaxStatement = 160
	// MaxListed is the number of objects that Report.Text lists for each kind.
	MaxListed = 10
)

// Report is the advice on one database.
type Report struct {
	Conclusion conclusion `json:"conclusion"`
	Setting    string     `json:"setting,omitempty"` // the statement to run, if one is enough
	Verdict    Verdict    `json:"verdict"`
	Summary    string     `json:"summary"`    // the conclusion in words, with every gap
	Findings   []Finding  `json:"findings"`   // one for each kind that was found, gravest first
	Gaps       []Gap      `json:"not_read"`   // the verdict does not cover these
	Statements int        `json:"statements"` // how many of pg_stat_statements were read
	OneOff     int        `json:"one_off"`    // how many of those are a migration's, and count only if they are refused
}

// Verdict says how many writers suit what was read. What is Refused fails with either.
type Verdict string

// The verdicts. The values are part of the interface.
const (
	ManyWriters     Verdict = "many-writers"
	ChooseOneWriter Verdict = "one-writer"
)

// Finding is one cause, with all objects that show it.
type Finding struct {
	Kind    Kind     `json:"kind"`
	Level   Level    `json:"level"`
	Cause   string   `json:"cause"`
	Remedy  string   `json:"remedy"`
	Objects []string `json:"objects"` // such as "table public.t": the catalog's by name, then statements, the most frequent first
}

// Gap is something that could not be read.
type Gap struct {
	Kind   GapKind `json:"kind"`
	What   string  `json:"what"`
	Remedy string  `json:"remedy"`
}

// GapKind names the reason for a gap. The values are part of the interface.
type GapKind string

// The kinds of gaps.
const (
	StatementsAbsent       GapKind = "statements-absent"        // the extension is not in the database, or too old
	StatementsNotPreloaded GapKind = "statements-not-preloaded" // its library is not loaded
	StatementsHidden       GapKind = "statements-hidden"        // the role lacks a privilege
	StatementsNotTracked   GapKind = "statements-not-tracked"   // a setting keeps statements from being recorded
	StatementsEvicted      GapKind = "statements-evicted"       // there were more than pg_stat_statements.max
	OtherNodes             GapKind = "other-nodes"              // each node records its own statements
	MtmdRole               GapKind = "mtmd-role"                // a client that shares mtmd's role can be taken for mtmd
	ServerIsolationHidden  GapKind = "server-isolation-hidden"  // the session has another default than the server
	TextUnread             GapKind = "text-unread"              // the lexer is not for a text, or refused it
	WorkersHidden          GapKind = "workers-hidden"           // the role may not see the server's processes or libraries
	statementsNone         GapKind = "statements-none"          // none of those recorded uses a table of the application
	otherDatabases         GapKind = "other-databases"          // a report is on one database
	oidsUnknown            GapKind = "oids-unknown"             // a column of type oid is empty, or the role may not read it
	SequencesHidden        GapKind = "sequences-hidden"         // the role may not read a sequence, or it is locked
)

// neverSeen is what no database shows.
const neverSeen = "No database shows which statements share a transaction, or what the application does with a result or an error."

// Text is the report for a terminal. Its first line is the summary.
func (r *Report) Text() string {
	lines := []string{r.Summary, neverSeen}
	for _, f := range r.Findings {
		lines = append(lines, "", fmt.Sprintf("%s: %s", f.Kind, f.Level), "  Cause:  "+f.Cause, "  Remedy: "+f.Remedy)
		for _, object := range f.Objects[:min(len(f.Objects), MaxListed)] {
			lines = append(lines, "    "+object)
		}
		if more := len(f.Objects) - MaxListed; more > 0 {
			lines = append(lines, fmt.Sprintf("    and %d more; --output json lists all", more))
		}
	}
	return strings.Join(lines, "\n") + "\n"
}
