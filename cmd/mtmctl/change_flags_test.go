package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// readingCommands change nothing. Every other command counts as one that does, so a new one is checked until it is listed here.
var readingCommands = []string{
	"advise", "status", "nodes", "outcome", "crosscheck", "events", "check", "wait", "version", "help",
	"devcluster info", "devcluster url", "devcluster compare", "config show",
}

// destroyingCommands must ask first.
var destroyingCommands = []string{"devcluster destroy", "cert issue", "drain", "drop-node", "force-quorum", "reinit", "skip-xids", "uninstall", "verify"}

func TestEveryChangingCommandHasTheFlagsOfAChange(t *testing.T) {
	checked := 0
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, child := range cmd.Commands() {
			walk(child)
		}
		name := strings.TrimPrefix(cmd.CommandPath(), "mtmctl ")
		if cmd.HasSubCommands() || cmd.Hidden || slices.Contains(readingCommands, name) {
			return
		}
		checked++
		flags := []string{"dry-run", "output", "dev"}
		if slices.Contains(destroyingCommands, name) {
			flags = append(flags, "yes")
		}
		for _, flag := range flags {
			assert.NotNil(t, cmd.Flag(flag), "mtmctl %s has no --%s; if it changes nothing, list it in readingCommands", name, flag)
		}
		assert.Contains(t, strings.ToLower(cmd.Long), "exit codes", "the help of mtmctl %s", name)
	}
	walk(newRoot())
	require.Greater(t, checked, 20)
}
