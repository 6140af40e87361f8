package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"context"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/overview"
)

const askWait = 10 * time.Second

// nodeStatus is what a node answers, all of it, or why it does not.
type nodeStatus struct {
	Peer string
	Err  error
	Raw  json.RawMessage

	target       overview.Target        // set by a survey
	certificates []overview.Certificate // likewise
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
		Use: "status", Short: "Show the state of the cluster", Args: noArgs,
		Long: `status prints one table for the cluster, and below it the warnings with their causes. It asks the specified
nodes, and the other nodes and the referee that those name. It exits with code 3 if a specified node does not
respond. With --output json, "nodes" has what each specified node reports, and "overview" the cluster.

STATUS is one of:
  online       serving clients
  isolated     online, but some members are unreachable
  catchup      excluded, and catching up
  recovery     a member again, with little left to catch up
  draining     turning new sessions away; drained: it has left
  disabled     not serving; the reason is printed below the table
  unreachable  did not respond
"(slow)" marks a member that delays commits, and "(kept out)" a node that must be stable before it returns.
For the referee it is new (it has not seen both nodes online yet), idle, or granted (one node continues alone).

Other columns:
  NAME         the host in the node's address, or the machine's name if that is an IP address
  MEMBERS      nodes of the node's generation, which take part in every commit
  CONNECTED    nodes that it is connected to
  LAG          how much it has left to catch up
  LAST SEEN    when mtmctl or another node last heard from it`,
		Example: "  mtmctl status --cert-dir certs --node 1=db1:7433 --node 2=db2:7433 --node 3=db3:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := t.survey()
			if err != nil {
				return err
			}
			all := s.statuses(cmd.Context(), askWait)
			specified := all[:len(s.targets)]
			result := struct {
				Nodes    []nodeStatus      `json:"nodes"`
				Overview overview.Overview `json:"overview"`
			}{specified, overviewOf(all)}
			if err := show(cmd, result, func(w io.Writer) { statusText(w, all) }); err != nil {
				return err
			}
			return failures(specified)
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
	t := newTextTable(w, strings.Fields(strings.ToUpper(strings.Join(columns, " ")))...)
	for _, row := range rows {
		cells := make([]string, len(columns))
		for i, c := range columns {
			if v := row[c]; v != nil {
				cells[i] = fmt.Sprint(v)
			}
		}
		t.row(cells...)
	}
	t.flush()
}
