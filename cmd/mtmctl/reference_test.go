package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testdoc"
	"mtm/internal/testutil/testsize"
)

// TestCommandReference fails when docs/commands.md differs from the help of mtmctl and mtmd.
func TestCommandReference(t *testing.T) {
	testsize.Long(t)
	t.Setenv("MTM_NODES", "") // both are defaults of flags
	t.Setenv("MTM_CERT_DIR", "")
	testdoc.CheckPage(t, "../../docs/commands.md", referencePage(newRoot(), mtmdHelp(t)))
}

// mtmdHelp runs mtmd, whose command is in a main package and cannot be imported.
func mtmdHelp(t *testing.T) string {
	t.Helper()
	_, err := os.ReadDir("../mtmd") // so that a change there invalidates the cached test result
	require.NoError(t, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", "run", "../mtmd", "--help")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, stderr.String())
	return string(out)
}

func referencePage(root *cobra.Command, mtmd string) string {
	var shared cobra.Command
	new(target).addFlags(&shared)
	connection := flagRows(shared.Flags())

	index := "| command | purpose |\n|---|---|\n"
	var sections []string
	for _, cmd := range visibleCommands(root) {
		if path := cmd.CommandPath(); cmd.Parent() == root {
			index += fmt.Sprintf("| [%s](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
		}
		sections = append(sections, commandSection(cmd, connection)...)
	}
	return strings.Join(slices.Concat(
		[]string{"# Command reference", "<!-- Generated; do not edit. To update: make reference -->"},
		[]string{index + "| [mtmd](#mtmd) | Run a node or a referee |", "## mtmctl"},
		paragraphs(root.Long),
		[]string{"Every command accepts `--help` and:", flagTable(flagRows(root.PersistentFlags()))},
		[]string{"### Connection flags", "Commands that contact nodes accept:", flagTable(connection)},
		sections,
		[]string{"## mtmd", "The settings are described in [configuration.md](configuration.md).", fenced("text", mtmd)},
		[]string{"Exit codes: 0 clean shutdown, 1 failure, 2 invalid flags or configuration."},
	), "\n\n") + "\n"
}

// visibleCommands lists the commands below parent, each before its subcommands.
func visibleCommands(parent *cobra.Command) (all []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			all = append(append(all, cmd), visibleCommands(cmd)...)
		}
	}
	return all
}

// commandSection returns the Markdown blocks of one command, without inherited flags and the connection flags.
func commandSection(cmd *cobra.Command, connection []string) []string {
	level := strings.Repeat("#", strings.Count(cmd.CommandPath(), " ")+2)
	blocks := []string{level + " " + cmd.CommandPath(), cmd.Short + "."}
	if cmd.Use != cmd.Name() {
		blocks = append(blocks, "Usage: `"+cmd.UseLine()+"`")
	}
	blocks = append(blocks, paragraphs(cmd.Long)...)

	all := flagRows(cmd.LocalFlags())
	own := slices.DeleteFunc(slices.Clone(all), func(row string) bool { return slices.Contains(connection, row) })
	if len(own) < len(all) {
		blocks = append(blocks, "Accepts the [connection flags](#connection-flags).")
	}
	if cmd.HasAvailablePersistentFlags() {
		blocks = append(blocks, "Every subcommand accepts:")
	}
	if len(own) > 0 {
		blocks = append(blocks, flagTable(own))
	}
	if cmd.Example != "" {
		blocks = append(blocks, fenced("sh", strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n")))
	}
	return blocks
}

// paragraphs splits help text into Markdown blocks. A paragraph with indented lines keeps its layout.
func paragraphs(help string) (blocks []string) {
	for p := range strings.SplitSeq(help, "\n\n") {
		if strings.Contains(p, "\n  ") {
			blocks = append(blocks, fenced("text", p))
		} else if p != "" {
			blocks = append(blocks, p)
		}
	}
	return blocks
}

func flagRows(flags *pflag.FlagSet) (rows []string) {
	escape := strings.NewReplacer("|", `\|`, "$", `\$`)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		kind, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + strings.TrimSuffix(kind, "Array"))
		value := "`" + f.DefValue + "`"
		if slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			value = ""
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |", name, value, escape.Replace(usage)))
	})
	return rows
}

func flagTable(rows []string) string {
	return "| flag | default | meaning |\n|---|---|---|\n" + strings.Join(rows, "\n")
}

func fenced(language, text string) string {
	return "```" + language + "\n" + strings.Trim(text, "\n") + "\n```"
}
