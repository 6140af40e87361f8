package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/overview"
)

// crosscheck is who reaches whom.
type crosscheck struct {
	OK      bool            `json:"ok"`
	Nodes   []crosscheckRow `json:"nodes"`
	Referee bool            `json:"referee"` // the cluster has one
}

// crosscheckRow is the attempts of one node.
type crosscheckRow struct {
	ID      int              `json:"id"`
	Name    string           `json:"name"`
	Address string           `json:"address"`
	Error   string           `json:"error,omitempty"` // why it could not be asked
	Probes  []overview.Probe `json:"probes"`
}

func newCrosscheck() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "crosscheck", Short: "Show which nodes reach each other and the referee", Args: noArgs,
		Long: `crosscheck has each node open a new connection to every other node and to the referee, with the address and the
certificate that it uses for replication. So it also finds a firewall rule or a certificate that would break the
next connection, while an old one still works. An attempt takes at most 3 seconds.

A row is the node that connects. A cell is the time to connect, authenticate and get an answer; FAILED; or ?
if the row's node could not be asked. The causes are printed below the table.

Exit codes: 0 every attempt succeeded, 3 one failed or a node could not be asked.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := t.survey()
			if err != nil {
				return err
			}
			result := s.crosscheck(cmd.Context())
			if err := show(cmd, result, result.text); err != nil || result.OK {
				return err
			}
			return exitStatus(exitNotReachable)
		},
	}
	t.addFlags(cmd)
	return cmd
}

func (s survey) crosscheck(ctx context.Context) crosscheck {
	all := s.statuses(ctx, askWait)
	o := overviewOf(all)
	result := crosscheck{Nodes: make([]crosscheckRow, len(o.Nodes)), Referee: o.Referee != nil}
	errs := s.eachNode(ctx, all, o.Nodes, func(ctx context.Context, i int, conn *admin.Conn) (err error) {
		result.Nodes[i].Probes, err = conn.Probe(ctx)
		return err
	})
	result.OK = len(o.Nodes) > 0 && errors.Join(errs...) == nil
	for i, n := range o.Nodes {
		row := &result.Nodes[i]
		row.ID, row.Name, row.Address, row.Probes = n.ID, n.Name, n.Address, append([]overview.Probe{}, row.Probes...)
		if errs[i] != nil {
			row.Error = overview.Cause(errs[i].Error())
		}
		for j, p := range row.Probes {
			row.Probes[j].Error = overview.Cause(p.Error)
		}
		result.OK = result.OK && !slices.ContainsFunc(row.Probes, func(p overview.Probe) bool { return p.Error != "" })
	}
	return result
}

func (c crosscheck) text(w io.Writer) {
	heads := []string{"FROM", "NAME"}
	var columns []int
	for _, row := range c.Nodes {
		if row.ID != 0 {
			heads, columns = append(heads, fmt.Sprintf("TO %d", row.ID)), append(columns, row.ID)
		}
	}
	if c.Referee {
		heads, columns = append(heads, "TO REFEREE"), append(columns, 0)
	}
	t := newTextTable(w, heads...)
	var causes []string
	for _, row := range c.Nodes {
		from := cmp.Or(numberCell(row.ID), row.Address)
		cells := []string{from, row.Name}
		for _, to := range columns {
			cells = append(cells, row.cell(to))
		}
		t.row(cells...)
		if row.Error != "" {
			causes = append(causes, fmt.Sprintf("node %s cannot be asked: %s", from, row.Error))
		}
		for _, p := range row.Probes {
			to := "the referee"
			if p.To != 0 {
				to = fmt.Sprintf("node %d", p.To)
			}
			if p.Error != "" {
				causes = append(causes, fmt.Sprintf("node %s does not reach %s at %s: %s", from, to, p.Address, p.Error))
			}
		}
	}
	t.flush()
	if len(causes) > 0 {
		printLine(w, "")
	}
	for _, line := range causes {
		printLine(w, line)
	}
}

func (r crosscheckRow) cell(to int) string {
	at := slices.IndexFunc(r.Probes, func(p overview.Probe) bool { return p.To == to })
	switch {
	case r.Error != "" && to != r.ID:
		return "?"
	case at < 0:
		return ""
	case r.Probes[at].Error != "":
		return "FAILED"
	}
	return fmt.Sprintf("%.0f ms", max(r.Probes[at].Seconds*1000, 1))
}
