package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"mtm/testcluster/internal/testevents"
)

// CI keeps only the end of the output, so the summary is short.
const (
	slowestShown   = 15
	failuresShown  = 20
	complaintsFor  = 4 // failures that are shown with their output
	complaintLines = 10
	lineWidth      = 160
)

// printLive prints what go test without -json would.
func printLive(in io.Reader, out io.Writer) error {
	var failure error
	write := func(text string) {
		if _, err := io.WriteString(out, text); err != nil {
			failure = err
		}
	}
	err := testevents.Read(in, func(r testevents.Result) {
		switch {
		case r.Outcome == testevents.Failed && r.Test != "":
			write(fmt.Sprintf("--- FAIL: %s (%.1f s)\n%s", r.Name, r.Seconds, strings.Join(r.Output, "")))
		case r.Outcome == testevents.Failed:
			write(strings.Join(r.Output, ""))
		case r.Outcome == testevents.Passed && r.Test == "":
			write(fmt.Sprintf("ok  %6.1f s  %s\n", r.Seconds, r.Name))
		}
	}, write)
	return errors.Join(err, failure)
}

// slowest lists tests without their subtests.
func slowest(results []testevents.Result) string {
	tests := slices.DeleteFunc(slices.Clone(results), func(r testevents.Result) bool {
		return r.Test == "" || strings.Contains(r.Test, "/") || r.Outcome == testevents.Skipped
	})
	slices.SortStableFunc(tests, func(a, b testevents.Result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	var b strings.Builder
	for _, r := range tests[:min(len(tests), slowestShown)] {
		fmt.Fprintf(&b, "%6.0f s  %s (%s)\n", r.Seconds, r.Name, r.Step)
	}
	return b.String()
}

// failures lists what failed by itself, and not because a part of it did.
func failures(results []testevents.Result) string {
	all := slices.DeleteFunc(slices.Clone(results), func(r testevents.Result) bool { return r.Outcome != testevents.Failed })
	causes := slices.DeleteFunc(slices.Clone(all), func(r testevents.Result) bool {
		return slices.ContainsFunc(all, func(part testevents.Result) bool { return partOf(part, r) })
	})
	var b strings.Builder
	for i, r := range causes[:min(len(causes), failuresShown)] {
		fmt.Fprintf(&b, "FAIL: %s (%s)\n", r.Name, r.Step)
		if i < complaintsFor {
			b.WriteString(complaint(r.Output))
		}
	}
	if more := len(causes) - failuresShown; more > 0 {
		fmt.Fprintf(&b, "and %d more\n", more)
	}
	return b.String()
}

func partOf(r, whole testevents.Result) bool {
	return r.Step == whole.Step && r.Package == whole.Package && r.Test != "" && (whole.Test == "" || strings.HasPrefix(r.Test, whole.Test+"/"))
}

// complaint gives the lines from the first failed assertion, panic or race on. Without one, it gives the last lines that the test wrote
// itself: a cluster adds the warnings of its nodes after a failure.
func complaint(output []string) string {
	output = slices.Collect(strings.Lines(strings.Join(output, ""))) // go test reports a long line in pieces
	from := slices.IndexFunc(output, func(line string) bool {
		return strings.Contains(line, "Error Trace:") || strings.HasPrefix(line, "panic:") || strings.Contains(line, "DATA RACE")
	})
	if from < 0 {
		if added := slices.IndexFunc(output, func(line string) bool { return strings.Contains(line, "the last warnings of node") }); added >= 0 {
			output = output[:added]
		}
		from = max(0, len(output)-complaintLines)
	}
	var b strings.Builder
	for _, line := range output[from:min(len(output), from+complaintLines)] {
		if line = strings.Join(strings.Fields(line), " "); len(line) > lineWidth {
			line = strings.ToValidUTF8(line[:lineWidth/2]+" ... "+line[len(line)-lineWidth/2:], "")
		}
		fmt.Fprintf(&b, "    %s\n", line)
	}
	return b.String()
}
