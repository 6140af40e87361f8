package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// newMan is for scripts/install.sh.
func newMan() *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write a man page for each command", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			root := newRoot()
			helpToMarkdown(root)
			return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "mtm " + version, Manual: "mtm manual"}, args[0])
		},
	}
}

// helpToMarkdown rewrites the help of cmd and its subcommands for the generator, which reads it as Markdown.
// A paragraph with indented lines keeps its layout.
func helpToMarkdown(cmd *cobra.Command) {
	cmd.DisableAutoGenTag = true
	escape := strings.NewReplacer(`\`, `\\`, "*", `\*`, "_", `\_`, "<", `\<`)
	blocks := strings.Split(cmd.Long, "\n\n")
	for i, block := range blocks {
		if blocks[i] = escape.Replace(block); strings.Contains(block, "\n  ") {
			blocks[i] = "```\n" + block + "\n```"
		}
	}
	cmd.Long = strings.Join(blocks, "\n\n")
	for _, child := range cmd.Commands() {
		helpToMarkdown(child)
	}
}
