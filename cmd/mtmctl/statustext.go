package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/text/terminal"
	"mtm/internal/text/units"
)

// textTable aligns columns. It escapes each cell first, so that a cell's width is known and a tab in it begins no column.
type textTable struct {
	w       io.Writer
	aligned *strings.Builder
	out     *tabwriter.Writer
}

func newTextTable(w io.Writer, heads ...string) textTable {
	t := textTable{w: w, aligned: &strings.Builder{}}
	if t.out = tabwriter.NewWriter(t.aligned, 0, 8, 2, ' ', 0); len(heads) > 0 {
		t.row(heads...)
	}
	return t
}

// row shows an empty cell as "-".
func (t textTable) row(cells ...string) {
	safe := make([]string, len(cells))
	for i, cell := range cells {
		safe[i] = cmp.Or(terminal.Escape(cell), "-")
	}
	_, _ = fmt.Fprintln(t.out, strings.Join(safe, "\t"))
}

func (t textTable) flush() {
	_ = t.out.Flush()
	printLines(t.w, t.aligned.String())
}

func printLine(w io.Writer, line string) { _, _ = fmt.Fprintln(w, line) }

// printLines prints a text whose newlines are all mtmctl's own.
func printLines(w io.Writer, text string) {
	for line := range strings.Lines(text) {
		_, _ = io.WriteString(w, line)
	}
}

// numberCell is empty for 0.
func numberCell[N int | uint64](n N) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(n), 10)
}

func statusText(w io.Writer, all []nodeStatus) {
	o := overviewOf(all)
	t := newTextTable(w, "NODE", "STATUS", "NAME", "GENERATION", "MEMBERS", "CONNECTED", "MTMD", "POSTGRES", "LAG", "LAST SEEN")
	for _, n := range o.Nodes {
		status := n.Status
		if n.Paused {
			status += " (paused)"
		}
		if remark := n.Remark(); remark != "" {
			status += " (" + remark + ")"
		}
		t.row(cmp.Or(numberCell(n.ID), n.Address), status, n.Name, numberCell(n.Generation.Num), ids(n.Generation.Members), ids(n.Connected),
			n.Version, postgresCell(n.Postgres), lagCell(n.Lag), seenCell(n.LastSeen, o.Time))
	}
	if r := o.Referee; r != nil {
		seen := ""
		if r.Status != overview.Unreachable || len(r.ReachedBy) > 0 {
			seen = "now"
		}
		t.row("referee", r.Status, r.Name, "", "", ids(r.ReachedBy), r.Version, "", "", seen)
	}
	t.flush()
	clusterText(w, o)
	warningsText(w, o.Warnings)
	doubtsText(w, o.Nodes)
}

func postgresCell(pg *overview.Postgres) string {
	switch {
	case pg == nil:
		return ""
	case !pg.Up:
		return "down"
	}
	return pg.Version
}

func lagCell(lag *overview.Lag) string {
	if lag == nil {
		return ""
	}
	if lag.Donor == 0 {
		return "0"
	}
	text := admin.Size(int64(lag.Bytes))
	if lag.Rows > 0 {
		text += ", about " + units.Count(lag.Rows, "row")
	}
	if lag.BytesPerSecond > 0 {
		text += fmt.Sprintf(", %s/s, %v left", admin.Size(int64(lag.BytesPerSecond)), time.Duration(lag.SecondsLeft)*time.Second)
	}
	return text + fmt.Sprintf(" (from node %d)", lag.Donor)
}

func seenCell(seen *time.Time, now time.Time) string {
	switch {
	case seen == nil:
		return ""
	case now.Sub(*seen) < time.Second:
		return "now"
	}
	return overview.Span(now.Sub(*seen)) + " ago"
}

func clusterText(w io.Writer, o overview.Overview) {
	if o.Cluster == "" {
		return
	}
	printLine(w, "")
	printLine(w, "cluster: "+o.Cluster)
	if o.ClusterLocks != nil {
		printLine(w, "cluster_locks: "+onOff(*o.ClusterLocks))
	}
	if o.Leader != 0 {
		printLine(w, fmt.Sprintf("leader: node %d", o.Leader))
	}
	if o.Scrub != nil {
		printLine(w, "scrub: "+o.Scrub.Text(o.Time))
	}
}

// warningsText prints a heading for each severity.
func warningsText(w io.Writer, warnings []overview.Warning) {
	var heading overview.Severity
	for _, warning := range warnings {
		if warning.Severity != heading {
			heading = warning.Severity
			printLine(w, "")
			printLine(w, string(heading)+":")
		}
		printLine(w, warning.Line())
		if warning.Hint != "" {
			printLine(w, "  hint: "+warning.Hint)
		}
	}
}

func doubtsText(w io.Writer, nodes []overview.Node) {
	heading := "\ntransactions in doubt (origin node lost):\n"
	for _, n := range nodes {
		for _, d := range n.InDoubt {
			printLines(w, heading)
			heading = ""
			line := fmt.Sprintf("  node %d: %s", n.ID, d.GID)
			if d.Age > 0 {
				line += fmt.Sprintf(", %.0f s old", d.Age)
			}
			line += fmt.Sprintf(", waits for nodes %s (a majority decides)", ids(d.WaitsFor))
			if d.Prepared {
				line += ", and holds its locks there"
			}
			printLine(w, line)
			if len(d.Parts) > 0 {
				printLine(w, "    its clients know it as "+strings.Join(d.Parts, ", "))
			}
		}
	}
}
