package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mtm/testcluster/devcluster"
)

// This file gives the commands of devcluster that change something their dry runs, and their JSON.

// devPlan checks a command's flags against the cluster, and says what the command does, such as "stop node 1".
type devPlan func(*devcluster.Cluster) (action string, err error)

// devResult is the JSON of a command that prints no text.
type devResult struct {
	Done   bool   `json:"done"`
	Action string `json:"action"`
}

// devEffect is what else a command needs.
type devEffect uint8

const (
	devSilent      devEffect = iota // it prints nothing by itself
	devPrints                       // it prints its result
	devDestructive                  // it is silent, and asks first
)

// devChange adds the flags of a change to cmd, which acts on a cluster that is there.
func devChange(cmd *cobra.Command, effect devEffect, plan devPlan) *cobra.Command {
	var flags change
	act := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := devcluster.Open(dirOf(cmd))
		if err != nil {
			return err
		}
		action, err := plan(c)
		switch {
		case err != nil:
			return err
		case flags.dryRun:
			return showDryRun(cmd, action)
		case effect == devDestructive:
			if err := flags.confirmOnTerminal(cmd, "This will "+action+". Go on?"); err != nil {
				return err
			}
		}
		if err := act(cmd, args); err != nil || effect == devPrints {
			return err
		}
		return show(cmd, devResult{true, action}, func(io.Writer) {})
	}
	if effect == devDestructive {
		flags.addDestructiveFlags(cmd)
		return withExitCodes(cmd, exitDeclined)
	}
	flags.addFlags(cmd)
	return withExitCodes(cmd)
}

// planAct is the plan of a command that does one thing to processes of one node.
func planAct(c *devcluster.Cluster, verb string, node int, what string) (string, error) {
	w, err := checkWhat(what)
	if err != nil {
		return "", err
	}
	action := fmt.Sprintf("%s %s of node %d", verb, w, node)
	switch w {
	case devcluster.Referee:
		action = verb + " the referee"
	case devcluster.Both:
		action = fmt.Sprintf("%s mtmd and postgres of node %d", verb, node)
	}
	return action, c.CheckTarget(node, w)
}

// dryRunStart is devcluster start --dry-run.
func dryRunStart(cmd *cobra.Command, o devcluster.Options) error {
	c, err := devcluster.Open(dirOf(cmd))
	if err == nil {
		if err := checkStopped(cmd, c); err != nil {
			return err
		}
		return showDryRun(cmd, "restart the cluster in "+c.Dir())
	}
	nodes, err := devcluster.CheckStart(dirOf(cmd), o)
	if err != nil {
		return err
	}
	return showDryRun(cmd, fmt.Sprintf("create and start %d nodes in %s", nodes, dirOf(cmd)))
}

func checkStopped(cmd *cobra.Command, c *devcluster.Cluster) error {
	for _, n := range c.Info(cmd.Context()).Nodes {
		if n.MtmdPid != 0 || n.PostgresPid != 0 {
			return fmt.Errorf("the dev cluster in %s is running; stop or destroy it first", c.Dir())
		}
	}
	return nil
}

// devIsDir lets devcluster take --dev, as all other commands name a dev cluster, for --dir.
func devIsDir(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	if name == "dev" {
		return "dir"
	}
	return pflag.NormalizedName(name)
}
