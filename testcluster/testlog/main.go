// Testlog reads the output of go test -json for scripts/test.sh.
//
//	testlog print             reads standard input; prints a line for each package, and the output of what failed
//	testlog slowest FILE...   lists the tests that took longest
//	testlog failures FILE...  lists the tests that failed, with the start of their complaints
package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"mtm/testcluster/internal/testevents"
)

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "testlog:", err)
		os.Exit(1)
	}
}

var errUsage = errors.New("usage: testlog print | slowest FILE... | failures FILE... (see go doc)")

func run(args []string, in io.Reader, out io.Writer) error {
	if len(args) == 0 {
		return errUsage
	}
	if args[0] == "print" {
		return printLive(in, out)
	}
	results, err := testevents.ReadFiles(args[1:])
	if err != nil {
		return err
	}
	switch args[0] {
	case "slowest":
		_, err = io.WriteString(out, slowest(results))
	case "failures":
		_, err = io.WriteString(out, failures(results))
	default:
		err = errUsage
	}
	return err
}
