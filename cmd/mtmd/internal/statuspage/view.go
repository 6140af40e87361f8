package statuspage

import (
	"fmt"
	"html/template"
	"slices"
	"time"

	"mtm/cmd/internal/admin"
	"mtm/cmd/internal/overview"
)

// view is what the template reads.
type view struct {
	overview.Overview
	Self    int
	Refresh bool
	Style   template.CSS
}

var formats = template.FuncMap{
	"text":  overview.Printable,
	"list":  overview.List,
	"ms":    milliseconds,
	"clock": func(t time.Time) string { return t.UTC().Format(time.DateTime) },
}

func milliseconds(seconds float64) string {
	if seconds >= 0.1 {
		return fmt.Sprintf("%.0f", seconds*1000)
	}
	return fmt.Sprintf("%.1f", seconds*1000)
}

// Tone is the severity that colours a node's status.
func (view) Tone(n overview.Node) overview.Severity {
	switch {
	case n.Serving:
		return overview.OK
	case n.Draining, n.Lag != nil && n.Lag.Donor != 0:
		return overview.Warn
	}
	return overview.Critical
}

// Lag is what a node has left to catch up, in words.
func (view) Lag(n overview.Node) string {
	switch lag := n.Lag; {
	case lag == nil:
		return "unknown"
	case lag.Bytes == 0:
		return "none"
	case lag.SecondsLeft > 0:
		return fmt.Sprintf("%s, about %s left", admin.Size(int64(lag.Bytes)), overview.Span(time.Duration(lag.SecondsLeft*float64(time.Second))))
	}
	return admin.Size(int64(n.Lag.Bytes))
}

// Seen is when a node was last heard.
func (v view) Seen(n overview.Node) string {
	switch {
	case n.Answered():
		return "now"
	case n.LastSeen == nil:
		return "unknown"
	}
	return overview.Span(v.Time.Sub(*n.LastSeen)) + " ago"
}

// Link is nil if from has not reported its link to to.
func (v view) Link(from, to int) *overview.Link {
	if i := slices.IndexFunc(v.Links, func(l overview.Link) bool { return l.From == from && l.To == to }); i >= 0 {
		return &v.Links[i]
	}
	return nil
}

// phaseRow is one phase, with an entry for each node; nil where the node has no sample.
type phaseRow struct {
	Name  string
	Nodes []*overview.Phase
}

// Phases has a row for each phase that any node reports, in the order of their reports.
func (v view) Phases() (rows []phaseRow) {
	for i, n := range v.Nodes {
		for _, phase := range n.Latency {
			at := slices.IndexFunc(rows, func(r phaseRow) bool { return r.Name == phase.Name })
			if at < 0 {
				at, rows = len(rows), append(rows, phaseRow{Name: phase.Name, Nodes: make([]*overview.Phase, len(v.Nodes))})
			}
			if phase.Count > 0 {
				rows[at].Nodes[i] = &phase
			}
		}
	}
	return rows
}

// databaseRow is one database, with an entry for each node; nil where the node does not name it.
type databaseRow struct {
	Name  string
	Nodes []*overview.Database
}

// Databases has a row for each database that any node replicates.
func (v view) Databases() (rows []databaseRow) {
	for i, n := range v.Nodes {
		for _, d := range n.Databases {
			at := slices.IndexFunc(rows, func(r databaseRow) bool { return r.Name == d.Name })
			if at < 0 {
				at, rows = len(rows), append(rows, databaseRow{Name: d.Name, Nodes: make([]*overview.Database, len(v.Nodes))})
			}
			rows[at].Nodes[i] = &d
		}
	}
	return rows
}
