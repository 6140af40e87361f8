package testcluster

import "strings"

const (
	troubleLines = 6
	troubleWidth = 240
)

// troubles are the last warnings and errors in a log of mtmd. A test that fails shows them, because its cluster is gone by then, and a
// client's error rarely says why its node was excluded.
func troubles(log string) string {
	var lines []string
	for line := range strings.SplitSeq(log, "\n") {
		if strings.Contains(line, " level=WARN ") || strings.Contains(line, " level=ERROR ") {
			lines = append(lines, line[:min(len(line), troubleWidth)])
		}
	}
	return strings.Join(lines[max(0, len(lines)-troubleLines):], "\n")
}
