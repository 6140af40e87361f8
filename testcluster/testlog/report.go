package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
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
	err := read(in, func(r result) {
		switch {
		case r.outcome == failed && r.Test != "":
			write(fmt.Sprintf("--- FAIL: %s (%.1f s)\n%s", r.name, r.seconds, strings.Join(r.output, "")))
		case r.outcome == failed:
			write(strings.Join(r.output, ""))
		case r.outcome == passed && r.Test == "":
			write(fmt.Sprintf("ok  %6.1f s  %s\n", r.seconds, r.name))
		}
	}, write)
	return errors.Join(err, failure)
}

// slowest lists tests without their subtests.
func slowest(results []result) string {
	tests := slices.DeleteFunc(slices.Clone(results), func(r result) bool {
		return r.Test == "" || strings.Contains(r.Test, "/") || r.outcome == skipped
	})
	slices.SortStableFunc(tests, func(a, b result) int { return cmp.Compare(b.seconds, a.seconds) })
	var b strings.Builder
	for _, r := range tests[:min(len(tests), slowestShown)] {
		fmt.Fprintf(&b, "%6.0f s  %s (%s)\n", r.seconds, r.name, r.step)
	}
	return b.String()
}

// failures lists what failed by itself, and not because a part of it did.
func failures(results []result) string {
	all := slices.DeleteFunc(slices.Clone(results), func(r result) bool { return r.outcome != failed })
	causes := slices.DeleteFunc(slices.Clone(all), func(r result) bool {
		return slices.ContainsFunc(all, func(part result) bool { return part.partOf(r) })
	})
	var b strings.Builder
	for i, r := range causes[:min(len(causes), failuresShown)] {
		fmt.Fprintf(&b, "FAIL: %s (%s)\n", r.name, r.step)
		if i < complaintsFor {
			b.WriteString(complaint(r.output))
		}
	}
	if more := len(causes) - failuresShown; more > 0 {
		fmt.Fprintf(&b, "and %d more\n", more)
	}
	return b.String()
}

func (r result) partOf(whole result) bool {
	return r.step == whole.step && r.Package == whole.Package && r.Test != "" && (whole.Test == "" || strings.HasPrefix(r.Test, whole.Test+"/"))
}

// complaint gives the lines from the first failed assertion, panic or race on, or else the last ones.
func complaint(output []string) string {
	output = slices.Collect(strings.Lines(strings.Join(output, ""))) // go test reports a long line in pieces
	from := slices.IndexFunc(output, func(line string) bool {
		return strings.Contains(line, "Error Trace:") || strings.HasPrefix(line, "panic:") || strings.Contains(line, "DATA RACE")
	})
	if from < 0 {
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
