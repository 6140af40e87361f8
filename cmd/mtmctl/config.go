package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mtm/internal/pg/pgconf"
	"mtm/proto/mtmpb"
)

func newConfig() *cobra.Command {
	set := newConfigChange(true, &cobra.Command{
		Use: "set NAME=VALUE...", Short: "Change settings of PostgreSQL on all nodes",
		Long: `set changes settings, reloads PostgreSQL, and names the nodes that wait for a restart. Write a value as in
postgresql.conf; it needs no quotes. Each member tries the values first. If one would not start with them, or mtm
would not work, nothing is changed. Absent and new nodes get them when they join.

With --on, the value is for one node, and counts there instead of the cluster's.`,
		Example: "  mtmctl config set max_connections=500 timezone=UTC\n  mtmctl config set shared_buffers=16GB --on 3",
	})
	reset := newConfigChange(false, &cobra.Command{
		Use: "reset NAME...", Short: "Return settings of PostgreSQL to each node's postgresql.conf",
		Long: `reset removes what set or ALTER SYSTEM has given a setting, on all nodes. It is checked as set is.
With --on, only that node's own value is removed, and the cluster's counts there again.`,
		Example: "  mtmctl config reset work_mem --dry-run",
	})
	cmd := newConfigShow()
	cmd.Use, cmd.Short, cmd.Args = "config", "Show or change PostgreSQL's settings on all nodes", noArgs
	cmd.Long = "config manages PostgreSQL's settings for the whole cluster. Without a command, it is config show."
	cmd.AddCommand(newConfigShow(), set, reset)
	return cmd
}

func newConfigShow() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "show [NAME...]", Short: "Show settings of PostgreSQL on each node",
		Long: "show prints the named settings, or else those that mtmctl config has set and those that wait for a restart.",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := openConfig(cmd.Context(), &t)
			if err != nil {
				return err
			}
			for _, name := range args {
				c.names = append(c.names, strings.ToLower(name))
			}
			r, err := c.inspect(cmd.Context(), nil)
			if err == nil {
				err = r.knows(c.names)
			} else if len(r.Absent) < len(c.nodes) {
				err = nil
			}
			if err != nil {
				return err
			}
			return show(cmd, r, r.text)
		},
	}
	t.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}

func newConfigChange(withValues bool, cmd *cobra.Command) *cobra.Command {
	var t target
	var flags change
	var on string
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if t.dev != "" && cmd.Flags().Changed("node") {
			return usageError{errors.New("--dev replaces --node; to change one node, use --on")}
		}
		node := 0
		if cmd.Flags().Changed("on") {
			if node, err = parseNodeID(on); err != nil {
				return err
			}
		}
		entries, err := parseConfig(args, withValues, node)
		if err != nil {
			return usageError{err}
		}
		c, err := openConfig(cmd.Context(), &t)
		if err != nil {
			return err
		}
		r, err := c.change(cmd.Context(), entries, flags.dryRun)
		if r == nil {
			return err
		}
		return errors.Join(err, show(cmd, r, r.text))
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	cmd.Flags().StringVar(&on, "on", "", "ID of the one node that this is for")
	return withExitCodes(cmd, exitNotReachable, exitPrecheck)
}

func parseConfig(args []string, withValues bool, node int) (all []*mtmpb.ConfigEntry, err error) {
	if len(args) == 0 {
		return nil, errors.New("specify at least one setting")
	}
	for _, arg := range args {
		e := &mtmpb.ConfigEntry{Name: arg, Node: uint32(node)}
		if withValues {
			name, value, found := strings.Cut(arg, "=")
			if !found {
				return nil, fmt.Errorf("%q: must be NAME=VALUE", arg)
			}
			if inner := strings.Trim(value, "'"); value == "'"+inner+"'" && !strings.Contains(inner, "'") {
				value = inner
			}
			e.Name, e.Value = name, &value
		}
		e.Name = strings.ToLower(e.Name)
		if err := pgconf.Valid(e.Name, e.GetValue()); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(all, func(other *mtmpb.ConfigEntry) bool { return other.Name == e.Name }) {
			return nil, fmt.Errorf("%s is specified twice", e.Name)
		}
		all = append(all, e)
	}
	return all, nil
}
