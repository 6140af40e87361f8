package conventions

import (
	"go/build"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	firstCell    = regexp.MustCompile(`(?m)^\|[^|]*`)
	quoted       = regexp.MustCompile("`([^`]+)`")
	codeBlock    = regexp.MustCompile("(?s)```.*?```")
	link         = regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]+))?\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	quotedPath   = regexp.MustCompile("`([a-z]+)(/[\\w./*-]+)`")
	date         = regexp.MustCompile(`\b20\d\d-\d\d-\d\d\b`)
	possibleHash = regexp.MustCompile(`\b([0-9a-f]{7,12}|[0-9a-f]{40})\b`)
)

func TestMapCoversTheTree(t *testing.T) {
	_, section, _ := strings.Cut(readDoc(t, "CONTRIBUTING.md"), "\n## The map\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var folders []string
	for _, cell := range firstCell.FindAllString(section, -1) {
		for _, match := range quoted.FindAllStringSubmatch(cell, -1) {
			require.DirExists(t, match[1], "the map of CONTRIBUTING.md names it")
			folders = append(folders, match[1])
		}
	}
	for dir := range importsOfModule(t) {
		if dir = path.Clean(dir); !slices.ContainsFunc(folders, func(folder string) bool { return within(dir, folder) }) {
			t.Errorf("%s lies under no row of the map in CONTRIBUTING.md", dir)
		}
	}
}

func TestEveryPackageHasAComment(t *testing.T) {
	for dir := range importsOfModule(t) {
		pkg, err := build.ImportDir(path.Clean(dir), 0)
		require.NoError(t, err)
		if pkg.Doc == "" {
			t.Errorf("%s has no package comment", pkg.Dir)
		}
	}
}

func TestLinksInDocsResolve(t *testing.T) {
	for name, text := range docs(t) {
		for _, match := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			target, anchor := name, match[2]
			if strings.Contains(match[1], "://") {
				continue
			} else if match[1] != "" {
				target = path.Join(path.Dir(name), match[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, target)
			} else if anchor != "" && !slices.Contains(anchors(readDoc(t, target)), anchor) {
				t.Errorf("%s links to %s#%s, which is not a heading", name, target, anchor)
			}
		}
	}
}

// A path counts as one of the repository if it starts with a top-level source folder.
func TestPathsInDocsExist(t *testing.T) {
	folders := map[string]bool{"docs": true, "scripts": true, "packaging": true}
	for dir := range importsOfModule(t) {
		top, _, _ := strings.Cut(dir, "/")
		folders[top] = true
	}
	for name, text := range docs(t) {
		for _, match := range quotedPath.FindAllStringSubmatch(text, -1) {
			found, err := filepath.Glob(path.Clean(match[1] + match[2]))
			require.NoError(t, err)
			if folders[match[1]] && len(found) == 0 {
				t.Errorf("%s names %s, which does not exist", name, match[0])
			}
		}
	}
}

func TestDocsHaveNoDatesOrCommitHashes(t *testing.T) {
	isHash := func(word string) bool {
		return strings.ContainsAny(word, "abcdef") && strings.ContainsAny(word, "0123456789")
	}
	for name, text := range docs(t) {
		var dated []string
		for line := range strings.Lines(text) {
			if date.MatchString(line) || slices.ContainsFunc(possibleHash.FindAllString(line, -1), isHash) {
				dated = append(dated, line)
			}
		}
		// One line of the performance page says when its figures were measured.
		if len(dated) > 0 && name != "CHANGELOG.md" && (name != "docs/performance.md" || len(dated) > 1) {
			t.Errorf("%s has a date or a commit hash:\n%s", name, strings.Join(dated, ""))
		}
	}
}

// docs maps the path of each page of the manual to its text.
func docs(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, pattern := range []string{"*.md", "*/*.md", "docs/*/*.md"} {
		names, err := filepath.Glob(pattern)
		require.NoError(t, err)
		require.NotEmpty(t, names)
		for _, name := range names {
			all[name] = readDoc(t, name)
		}
	}
	return all
}

func readDoc(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

// anchors lists the fragments that GitHub derives from the headings of text.
func anchors(text string) (all []string) {
	for _, match := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-"))
	}
	return all
}
