package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

// exitMeanings is what the help of a command says of the codes that only some commands have.
var exitMeanings = map[int]string{
	exitNotReachable: "a node could not be reached",
	exitPrecheck:     "a prerequisite is not met; nothing was changed",
	exitDeclined:     "not confirmed; nothing was changed",
}

// withExitCodes ends the help of cmd with the codes that all commands have, and with those given.
func withExitCodes(cmd *cobra.Command, codes ...int) *cobra.Command {
	cmd.Long = cmp.Or(cmd.Long, cmd.Short+".") + "\n\nExit codes:\n  0  success\n  1  failure\n  2  invalid usage"
	for _, code := range codes {
		cmd.Long += fmt.Sprintf("\n  %d  %s", code, exitMeanings[code])
	}
	return cmd
}

// dryRunResult is what a dry run prints, of a command that has no plan in detail.
type dryRunResult struct {
	DryRun bool   `json:"dry_run"`
	Action string `json:"action"`
}

// showDryRun prints the action that a command would take, such as "stop node 1".
func showDryRun(cmd *cobra.Command, action string) error {
	return show(cmd, dryRunResult{true, action}, func(w io.Writer) { _, _ = fmt.Fprintln(w, "dry run: would", action) })
}
