package reporting

import (
	"fmt"
	"html/template"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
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
	case n.Answered() && n.Remark() != "", n.Serving && n.Hang != nil:
		return overview.Warn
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

// row is one named thing, with an entry for each node; nil where the node has none.
type row[T any] struct {
	Name  string
	Nodes []*T
}

// rowOf finds the row of that name, or adds it at the end. The result is valid until the next call.
func rowOf[T any](rows *[]row[T], name string, nodes int) *row[T] {
	at := slices.IndexFunc(*rows, func(r row[T]) bool { return r.Name == name })
	if at < 0 {
		at, *rows = len(*rows), append(*rows, row[T]{Name: name, Nodes: make([]*T, nodes)})
	}
	return &(*rows)[at]
}

// Phases has a row for each phase that any node reports, in the order of their reports. A node without a sample has no entry.
func (v view) Phases() (rows []row[overview.Phase]) {
	for i, n := range v.Nodes {
		for _, phase := range n.Latency {
			if r := rowOf(&rows, phase.Name, len(v.Nodes)); phase.Count > 0 {
				r.Nodes[i] = &phase
			}
		}
	}
	return rows
}

// Databases has a row for each database that any node replicates.
func (v view) Databases() (rows []row[overview.Database]) {
	for i, n := range v.Nodes {
		for _, d := range n.Databases {
			rowOf(&rows, d.Name, len(v.Nodes)).Nodes[i] = &d
		}
	}
	return rows
}
