// Package testdoc lets a test keep the generated regions of a page of the manual equal to what the code declares.
//
// A region lies between the lines "<!-- generated: NAME -->" and "<!-- end generated -->". The rest of a page is written by hand.
// The package gives the test binary the flag -update, with which a test rewrites its regions.
package testdoc

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "rewrite the generated regions of the manual")

const begin, end = "<!-- generated: ", "<!-- end generated -->"

var region = regexp.MustCompile(`(?ms)^` + begin + `(\S+) -->$.*?^` + end + `$`)

// Regions maps the name of each region of a page to its Markdown.
type Regions map[string]string

// Check fails the test unless the page at path has exactly these regions. With -update, it rewrites their text first.
func Check(t *testing.T, path string, regions Regions) {
	t.Helper()
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	want, err := fill(string(page), regions)
	require.NoError(t, err, path)
	CheckPage(t, path, want)
}

// CheckPage is Check for a page that is generated whole.
func CheckPage(t *testing.T, path, want string) {
	t.Helper()
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
		return
	}
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	if want != string(page) {
		t.Errorf("%s is stale. Edit the declarations, not the page, and run make reference.\n%s", path, firstDifference(string(page), want))
	}
}

// fill returns page with the text of its regions replaced.
func fill(page string, regions Regions) (string, error) {
	var found []string
	filled := region.ReplaceAllStringFunc(page, func(old string) string {
		name := region.FindStringSubmatch(old)[1]
		found = append(found, name)
		return begin + name + " -->\n\n" + strings.TrimSpace(regions[name]) + "\n\n" + end
	})
	if strings.Count(page, begin) != len(found) || strings.Count(page, end) != len(found) {
		return "", fmt.Errorf("each line %sNAME --> needs a line %s", begin, end)
	}
	for i, name := range found {
		if _, declared := regions[name]; !declared {
			return "", fmt.Errorf("the code declares nothing for the region %s", name)
		} else if slices.Contains(found[:i], name) {
			return "", fmt.Errorf("the region %s is there twice", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(regions)) {
		if !slices.Contains(found, name) {
			return "", fmt.Errorf("a region is missing: add the lines %s%s --> and %s", begin, name, end)
		}
	}
	return filled, nil
}

func firstDifference(page, want string) string {
	a, b := strings.Split(page, "\n"), strings.Split(want, "\n")
	i := 0
	for i < min(len(a), len(b))-1 && a[i] == b[i] {
		i++
	}
	return fmt.Sprintf("line %d is:  %s\nit should be: %s", i+1, a[i], b[i])
}

// Table formats a Markdown table.
func Table(header []string, rows [][]string) string {
	line := func(cells []string) string {
		text := "|"
		for _, cell := range cells {
			text += " " + strings.ReplaceAll(cell, "|", `\|`) + " |"
		}
		return text
	}
	lines := []string{line(header), strings.Repeat("|---", len(header)) + "|"}
	for _, row := range rows {
		lines = append(lines, line(row))
	}
	return strings.Join(lines, "\n")
}

// Code formats names as code, with commas between them.
func Code(names ...string) string {
	if len(names) == 0 {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}
