package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"mtm/admin/overview"
	"mtm/proto/mtmpb"
)

// configReport is what mtmctl config prints.
type configReport struct {
	DryRun         bool            `json:"dry_run,omitempty"`
	Settings       []configSetting `json:"settings"`
	PendingRestart []int           `json:"pending_restart"`
	Refused        []configNote    `json:"refused,omitempty"`
	Warnings       []configNote    `json:"warnings,omitempty"`
	Absent         []configNote    `json:"absent,omitempty"`
}

// configSetting is one setting on one node.
type configSetting struct {
	Name           string `json:"name"`
	Node           int    `json:"node"`
	Value          string `json:"value"`
	Next           string `json:"next"`              // by the files
	SetFor         string `json:"set_for,omitempty"` // cluster or node; empty: not by mtmctl config
	PendingRestart bool   `json:"pending_restart"`
	Problem        string `json:"problem,omitempty"`
}

type configNote struct {
	Node    int    `json:"node"`
	Message string `json:"message"`
}

func (r *configReport) add(node int, config *mtmpb.NodeConfig, err error) {
	if err != nil {
		r.Absent = append(r.Absent, configNote{node, err.Error()})
	}
	if refusal := config.GetRefusal(); refusal != "" {
		r.Refused = append(r.Refused, configNote{node, refusal})
	}
	for _, warning := range config.GetWarnings() {
		r.Warnings = append(r.Warnings, configNote{node, warning})
	}
	for _, s := range config.GetSettings() {
		one := configSetting{Name: s.Name, Node: node, Value: s.Value, Next: s.Next, PendingRestart: s.Restart, Problem: s.Problem}
		if s.Own {
			one.SetFor = "node"
		} else if s.Managed {
			one.SetFor = "cluster"
		}
		if r.Settings = append(r.Settings, one); s.Restart && !slices.Contains(r.PendingRestart, node) {
			r.PendingRestart = append(r.PendingRestart, node)
		}
	}
	slices.SortStableFunc(r.Settings, func(a, b configSetting) int { return cmp.Compare(a.Name, b.Name) })
}

func (r *configReport) knows(names []string) error {
	for _, name := range names {
		if !slices.ContainsFunc(r.Settings, func(s configSetting) bool { return s.Name == name }) {
			return fmt.Errorf("no node has a setting %q", name)
		}
	}
	return nil
}

func (r *configReport) text(w io.Writer) {
	table := newTextTable(w)
	if len(r.Settings) > 0 {
		table.row("SETTING", "NODE", "VALUE", "SET FOR", "NOTE")
	} else if len(r.Refused) == 0 {
		_, _ = fmt.Fprintln(w, "mtmctl config has set nothing")
	}
	for _, s := range r.Settings {
		note := ""
		if s.PendingRestart {
			note = "'" + s.Next + "' after a restart"
		} else if r.DryRun {
			note = "would be '" + s.Next + "'"
		}
		table.row(s.Name, numberCell(s.Node), s.Value, s.SetFor, cmp.Or(s.Problem, note))
	}
	table.flush()
	list := func(format string, notes []configNote) {
		for _, n := range notes {
			_, _ = fmt.Fprintf(w, format, n.Node, n.Message)
		}
	}
	list("refused by node %d: %s\n", r.Refused)
	list("warning: node %d: %s\n", r.Warnings)
	list("node %d gets the cluster's settings when it is back: %s\n", r.Absent)
	if r.DryRun {
		_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
	} else if len(r.PendingRestart) > 0 {
		_, _ = fmt.Fprintf(w, "waiting for a restart of PostgreSQL: %s. Drain and restart one after the other.\n", overview.NodeList(r.PendingRestart))
	}
}
