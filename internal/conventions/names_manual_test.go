package conventions

import (
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// This file finds names in the lists of the manual that are generated from the code. Other tests fail when those are stale.

// manual has the text of the users' pages, by the names of their files.
type manual map[string]string

var (
	generatedRegion = regexp.MustCompile(`(?ms)^<!-- generated: (\S+) -->$(.*?)^<!-- end generated -->$`)
	forContributors = regexp.MustCompile(`^(testing|design|benchmark|queries)\b`) // release 0.7.0 has these pages beside the others
	codeSpan        = regexp.MustCompile("`([^`]+)`")
	listedFlag      = regexp.MustCompile("^(?:\\| `| +(?:-\\w, )?)(--[\\w-]+)") // in a table, or in a help text
	sqlSignature    = regexp.MustCompile("`mtm\\.\\w+\\(([^)`]+)\\) →")
)

func readManual(t *testing.T, root string) manual {
	pages := manual{}
	require.NoError(t, filepath.WalkDir(filepath.Join(root, "docs"), func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.Name() == "contributing":
			return filepath.SkipDir
		case strings.HasSuffix(name, ".md") && !forContributors.MatchString(d.Name()):
			pages[d.Name()] += readDoc(t, name)
		}
		return nil
	}))
	return pages
}

// shows reports whether the manual promises a name. Only of settings in SQL and of variables does the code have internal ones too.
func (m manual) shows(name string) bool {
	switch kind, word, _ := strings.Cut(name, " "); kind {
	case "session-setting":
		return strings.Contains(m["configuration.md"], "\n| `"+word+"` |")
	case "cluster-setting":
		return strings.Contains(m["configuration.md"]+m["sql-functions.md"], "`"+word+"`")
	case "variable", "compose-variable":
		return slices.ContainsFunc(slices.Collect(maps.Values(m)), regexp.MustCompile(`\b`+word+`\b`).MatchString)
	}
	return true
}

func (n names) addGenerated(m manual) {
	n.addCommands(m["commands.md"])
	for _, kind := range []string{"code", "cause"} {
		for _, row := range rowsOf(m["warnings.md"], kind) {
			n.addEach("warning "+kind, row[0])
		}
	}
	for _, page := range m {
		for _, region := range generatedRegion.FindAllStringSubmatch(page, -1) {
			n.addRegion(region[1], region[2])
		}
	}
}

func (n names) addCommands(page string) {
	var section string
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, "##") {
			if section = strings.Trim(line, "# \n"); strings.HasPrefix(section, "mtm") {
				n.add("command", section)
			}
		} else if flag := listedFlag.FindStringSubmatch(line); flag != nil {
			n.add("flag", section, flag[1])
		} else if strings.Contains(line, "(#connection-flags)") {
			n.add("flag", section, "Connection flags")
		}
	}
}

func (n names) addRegion(region, text string) {
	switch {
	case region == "settings":
		for _, row := range rowsOf(text, "key") {
			key := strings.Trim(row[0], "`")
			n.add("setting", key)
			n.add("variable", "MTM_"+strings.ToUpper(strings.Trim(key, "[]")))
		}
	case region == "metrics":
		for _, row := range rowsOf(text, "metric") {
			metric := "metric " + strings.Trim(row[0], "`")
			n.add(metric)
			n.addEach(metric+" label", row[2])
		}
	case strings.HasPrefix(region, "mtm."):
		n.add("sql", region)
		for _, row := range rowsOf(text, "column") {
			n.addEach("sql "+region+" column", row[0])
		}
		if signature := sqlSignature.FindStringSubmatch(text); signature != nil {
			for parameter := range strings.SplitSeq(signature[1], ",") {
				n.add("sql", region, "parameter", strings.Fields(parameter)[0])
			}
		}
	}
}

// addEach adds a name for each span of code in a cell.
func (n names) addEach(prefix, cell string) {
	for _, span := range codeSpan.FindAllStringSubmatch(cell, -1) {
		n.add(prefix, span[1])
	}
}

// rowsOf gives the cells of the tables whose first column has that head.
func rowsOf(text, head string) (rows [][]string) {
	for block := range strings.SplitSeq(text, "\n\n") {
		if lines := strings.Split(strings.TrimSpace(block), "\n"); strings.HasPrefix(lines[0], "| "+head+" |") {
			for _, line := range lines[2:] {
				rows = append(rows, strings.Split(strings.TrimPrefix(line, "| "), " | "))
			}
		}
	}
	return rows
}
