package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"
)

// errDeclined ends a command that did not get the consent it asked for.
var errDeclined = errors.New("not confirmed; nothing was changed")

// change is the flags of a command that changes something.
type change struct {
	dryRun, yes bool
}

// addFlags is for a command that destroys nothing.
func (c *change) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "check and show what would be done, and change nothing")
}

// addDestructiveFlags is for a command that asks before it acts.
func (c *change) addDestructiveFlags(cmd *cobra.Command) {
	c.addFlags(cmd)
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "do not ask for confirmation")
}

// confirm asks a question on standard error, unless --yes answers it. It returns nil only for the answer yes.
func (c *change) confirm(cmd *cobra.Command, question string) error {
	if c.yes {
		return nil
	}
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // a read of standard input cannot be interrupted; it ends with the process
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		answer <- line
	}()
	select {
	case <-cmd.Context().Done():
	case line := <-answer:
		if word := strings.ToLower(strings.TrimSpace(line)); word == "y" || word == "yes" {
			return nil
		} else if strings.HasSuffix(line, "\n") {
			return errDeclined
		}
	}
	_, _ = fmt.Fprintln(cmd.ErrOrStderr())
	return fmt.Errorf("%w. In a script, use --yes", errDeclined)
}

// confirmOnTerminal is confirm for a command that scripts have always run without --yes.
func (c *change) confirmOnTerminal(cmd *cobra.Command, question string) error {
	if in, ok := cmd.InOrStdin().(*os.File); !ok || !isatty.IsTerminal(in.Fd()) {
		return nil
	}
	return c.confirm(cmd, question)
}

// reportProgress writes a line to standard error, so that standard output stays one JSON document.
func reportProgress(cmd *cobra.Command, line string) {
	_, _ = fmt.Fprintln(cmd.ErrOrStderr(), line)
}

// exitStatus ends a command that has printed its result, with a code of its own and no further message.
type exitStatus int

func (s exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// errTimedOut is wrapped by the error of a command whose --timeout has passed.
var errTimedOut = errors.New("timed out")
