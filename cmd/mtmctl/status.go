package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"context"

	"github.com/spf13/cobra"

	"mtm/cmd/mtmctl/admin"
)

const askWait = 10 * time.Second

// nodeStatus is what a node answers, all of it, or why it does not.
type nodeStatus struct {
	Peer string
	Err  error
	Raw  json.RawMessage
}

// MarshalJSON is the node's own object; a node that did not answer gives {"peer", "status":"unreachable", "error"}.
func (n nodeStatus) MarshalJSON() ([]byte, error) {
	if n.Err == nil {
		return n.Raw, nil
	}
	return json.Marshal(map[string]string{"peer": n.Peer, "status": "unreachable", "error": n.Err.Error()})
}

func newStatus() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "status", Short: "Show the status of nodes", Args: noArgs,
		Long: `status prints the status that each specified node reports. It exits with code 3 if a node does not respond.

STATUS is one of:
  online       serving clients
  isolated     online, but some members are unreachable
  catchup      excluded, and catching up
  recovery     a member again, with little left to catch up
  disabled     not serving; the reason is printed below the table
  unreachable  did not respond

Other columns:
  MEMBERS      nodes of the current generation, which take part in every commit
  ONLINE       members that serve clients
  CONNECTED    nodes that this node is connected to
  BEHIND       how much this node has left to catch up`,
		Example: "  mtmctl status --cert-dir /etc/mtm/certs --node 1=db1:7433 --node 2=db2:7433 --node 3=db3:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			all, err := askAll(cmd.Context(), nodes, "status")
			if e := show(cmd, map[string]any{"nodes": all}, func(w io.Writer) { statusText(w, all) }); e != nil {
				return e
			}
			return err
		},
	}
	t.addFlags(cmd)
	return cmd
}

// askAll calls a method of all nodes at once: one that is silent keeps no other waiting. The error is all failures; the answers are complete.
func askAll(ctx context.Context, nodes []admin.Node, method string) ([]nodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	all := make([]nodeStatus, len(nodes))
	var asked sync.WaitGroup
	for i, n := range nodes {
		asked.Go(func() {
			all[i].Peer = n.Peer
			all[i].Err = n.Admin.Call(ctx, method, nil, &all[i].Raw)
		})
	}
	asked.Wait()
	var failed error
	for _, n := range all {
		failed = errors.Join(failed, n.Err)
	}
	return all, failed
}

func statusText(w io.Writer, all []nodeStatus) {
	var notes, doubts []string
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	fmt.Fprintln(t, "NODE\tSTATUS\tGENERATION\tMEMBERS\tONLINE\tCONNECTED\tBEHIND")
	for _, n := range all {
		var s struct {
			ID        int      `json:"node_id"`
			Status    string   `json:"status"`
			Gen       uint64   `json:"gen_num"`
			Members   []int    `json:"gen_members"`
			Online    []int    `json:"gen_members_online"`
			Connected []int    `json:"connected"`
			Donor     int      `json:"donor"`
			Paused    bool     `json:"paused"`
			Behind    uint64   `json:"bytes_behind"`
			Rows      uint64   `json:"rows_behind"`
			Rate      uint64   `json:"bytes_per_second"`
			Left      float64  `json:"seconds_left"`
			Detail    string   `json:"detail"`
			Warnings  []string `json:"warnings"`
			Doubts    []doubt  `json:"in_doubt_list"`
			Referee   *struct {
				Address   string `json:"address"`
				Reachable bool   `json:"reachable"`
			} `json:"referee"`
		}
		if n.Err == nil {
			n.Err = json.Unmarshal(n.Raw, &s)
		}
		if n.Err != nil {
			fmt.Fprintf(t, "%s\tunreachable\t-\t-\t-\t-\t-\n", n.Peer)
			continue
		}
		behind := "-"
		if s.Donor != 0 {
			behind = admin.Size(int64(s.Behind))
			if s.Rows > 0 {
				behind += fmt.Sprintf(", about %d rows", s.Rows)
			}
			if s.Rate > 0 {
				behind += fmt.Sprintf(", %s/s, %v left", admin.Size(int64(s.Rate)), time.Duration(s.Left)*time.Second)
			}
			behind += fmt.Sprintf(" (from node %d)", s.Donor)
		}
		if s.Paused {
			s.Status += " (paused)"
		}
		name := strconv.Itoa(s.ID)
		if s.ID == 0 {
			name = "referee"
		}
		if s.Detail != "" {
			notes = append(notes, fmt.Sprintf("node %s: %s\n", name, s.Detail))
		}
		for _, warning := range s.Warnings {
			notes = append(notes, fmt.Sprintf("node %s: warning: %s\n", name, warning))
		}
		if s.Referee != nil && !s.Referee.Reachable {
			notes = append(notes, fmt.Sprintf("node %s: the referee at %s does not answer\n", name, s.Referee.Address))
		}
		for _, d := range s.Doubts {
			doubts = append(doubts, d.text(s.ID))
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%s\t%s\t%s\t%s\n", name, s.Status, s.Gen, ids(s.Members), ids(s.Online), ids(s.Connected), behind)
	}
	t.Flush()
	notes = append(notes, settingNotes(all)...)
	if len(notes) > 0 {
		fmt.Fprintf(w, "\n%s", strings.Join(notes, ""))
	}
	if len(doubts) > 0 {
		fmt.Fprintf(w, "\ntransactions in doubt (origin node lost):\n%s", strings.Join(doubts, ""))
	}
}

// doubt is a transaction in doubt, as a node tells it.
type doubt struct {
	GID      string  `json:"gid"`
	Age      float64 `json:"age_seconds"`
	Prepared bool    `json:"prepared"`
	Votes    []int   `json:"votes"`
	WaitsFor []int   `json:"waits_for"`
}

func (d doubt) text(node int) string {
	holds := ""
	if d.Prepared {
		holds = ", and holds its locks there"
	}
	age := ""
	if d.Age > 0 {
		age = fmt.Sprintf(", %.0f s old", d.Age)
	}
	return fmt.Sprintf("  node %d: %s%s, waits for nodes %s (a majority decides)%s\n", node, d.GID, age, ids(d.WaitsFor), holds)
}

func ids(list []int) string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ","), "[]")
}

func newNodes() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "nodes", Short: "List the configured nodes of the cluster", Args: noArgs,
		Long: "nodes prints the node list of the first specified node that responds.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			var raw json.RawMessage
			var failed error
			for _, n := range nodes {
				ctx, cancel := context.WithTimeout(cmd.Context(), askWait)
				err := n.Admin.Call(ctx, "nodes", nil, &raw)
				cancel()
				if err == nil {
					return show(cmd, raw, func(w io.Writer) { tableText(w, raw) })
				}
				failed = errors.Join(failed, err)
			}
			return failed
		},
	}
	t.addFlags(cmd)
	return cmd
}

// tableText prints a list of objects, bare or as the member "nodes", as a table of the columns of mtm.nodes().
func tableText(w io.Writer, raw json.RawMessage) {
	var rows []map[string]any
	if json.Unmarshal(raw, &rows) != nil {
		var wrapped struct {
			Nodes []map[string]any `json:"nodes"`
		}
		if json.Unmarshal(raw, &wrapped) != nil {
			fmt.Fprintln(w, string(raw))
			return
		}
		rows = wrapped.Nodes
	}
	columns := []string{"id", "conninfo", "is_self", "enabled", "connected", "n_workers", "receiver_mode"}
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	fmt.Fprintln(t, strings.ToUpper(strings.Join(columns, "\t")))
	for _, row := range rows {
		cells := make([]string, len(columns))
		for i, c := range columns {
			cells[i] = "-"
			if v := row[c]; v != nil {
				cells[i] = fmt.Sprint(v)
			}
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	t.Flush()
}
