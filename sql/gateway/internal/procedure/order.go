package procedure

import (
	"encoding/hex"
	"strings"

	"mtm/internal/text/anybytes"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Order tells a waiting hook what to do. The zero value makes it fail, which ends the client's statement.
type Order struct {
	Do    Action `json:"do"`
	Steps []Step `json:"steps,omitempty"`
}

// Action is the kind of an Order.
type Action string

// The actions.
const (
	Run      Action = "run"      // run the steps, and report Ran
	Commit   Action = "commit"   // let the COMMIT proceed; the next report is Committed
	Continue Action = "continue" // go on with the procedure after a commit
)

// Step is one of the gateway's statements. Its parameters have type text, and there may be up to 12.
type Step struct {
	Text   string   `json:"text"`
	Params []string `json:"params"`
	Query  bool     `json:"query"`
}

// StepOf returns s as a hook runs it.
func StepOf(s plan.Step) Step { return Step{s.Text, append([]string{}, s.Params...), s.IsQuery()} }

// Event is what a hook reports.
type Event string

// The events.
const (
	Commits    Event = "commit"    // a COMMIT has run all triggers, and waits
	RanCursors Event = "cursors"   // the same, for the COMMIT of a block (plan.RunCursors)
	Ran        Event = "ran"       // the steps of an order have run
	Committed  Event = "committed" // a COMMIT is complete on this node
)

// Report is a hook's message.
type Report struct {
	Event Event
	// Values has, for each step that Ran, the first column of its last row, or nil if it had no row.
	Values []*string
}

// Report reads the body of a NoticeResponse. ok is false unless one of this call's hooks has sent it.
func (c *Call) Report(notice []byte) (r Report, ok bool) {
	text, ok := strings.CutPrefix(wire.Field(notice, 'M'), c.mailbox.ID+" ")
	if !ok {
		return r, false
	}
	event, encoded, _ := strings.Cut(text, " ")
	rows, err := hex.DecodeString(encoded)
	if r.Event = Event(event); r.Event == Ran && (err != nil || anybytes.Unmarshal(rows, &r.Values) != nil) {
		return Report{}, true
	}
	for _, row := range r.Values {
		if row != nil {
			*row = FirstColumn(*row)
		}
	}
	return r, true
}

// FirstColumn reads a row as PostgreSQL prints it. In quotes, it doubles each quote and backslash.
func FirstColumn(row string) string {
	var value strings.Builder
	quoted := false
	for i := 1; i < len(row)-1 && (quoted || row[i] != ','); i++ {
		switch c := row[i]; {
		case quoted && (c == '\\' || c == '"' && row[i+1] == '"'):
			i++
			value.WriteByte(row[i])
		case c == '"':
			quoted = !quoted
		default:
			value.WriteByte(c)
		}
	}
	return value.String()
}
