package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/internal/mtm"
)

// outcomeResult is what outcome prints.
type outcomeResult struct {
	GID     string `json:"gid"`
	Outcome string `json:"outcome"`
}

func newOutcome() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "outcome GID", Short: "Show whether a transaction committed or aborted",
		Long: `outcome prints the outcome of transaction GID: committed, aborted, in progress, or unknown if no node has a
record of it. The specified nodes are queried in turn. A node knows the outcomes that its journal still retains.

The GID is in the message of SQLSTATE 08007, and mtm.last_gid() returns it. The SQL equivalent is mtm.outcome().`,
		Example: "  mtmctl outcome mtm-1-7-42 --cert-dir certs --node 1=db1:7433 --node 2=db2:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("no transaction specified: give its GID, such as mtm-1-7-42")}
			}
			if _, ok := mtm.ParseGID(args[0]); !ok {
				return usageError{fmt.Errorf("%q is not a valid transaction identifier: a GID looks like mtm-1-7-42", args[0])}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			r, err := outcome(cmd.Context(), nodes, args[0])
			if err != nil {
				return err
			}
			return show(cmd, r, func(w io.Writer) { fmt.Fprintln(w, r.Outcome) })
		},
	}
	t.addFlags(cmd)
	return cmd
}

// outcome asks one node after the other. It fails only if none answers.
func outcome(ctx context.Context, nodes []admin.Node, gid string) (outcomeResult, error) {
	r := outcomeResult{GID: gid}
	var failed error
	for _, n := range nodes {
		ctx, cancel := context.WithTimeout(ctx, askWait)
		var a outcomeResult
		err := n.Admin.Call(ctx, "outcome", map[string]string{"gid": gid}, &a)
		cancel()
		switch {
		case err != nil:
			failed = errors.Join(failed, err)
		case a.Outcome == "committed", a.Outcome == "aborted":
			return a, nil
		case a.Outcome != "", r.Outcome == "":
			r.Outcome = a.Outcome
			if a.Outcome == "" {
				r.Outcome = "unknown"
			}
		}
	}
	if r.Outcome == "" {
		return r, failed
	}
	return r, nil
}
