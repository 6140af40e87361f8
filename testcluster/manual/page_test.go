package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	manualPath  = checkout + "/docs/install.md"
	upgradePath = checkout + "/docs/upgrade.md"
)

// companions are the pages that readPage reads together with a page, because their commands continue its example.
var companions = map[string][]string{
	manualPath: {"nodes.md", "referee.md", "credentials.md", "setup.md"},
}

// page is the fenced blocks of Markdown files, by the heading above them.
type page struct {
	t      *testing.T
	blocks map[string][]string
}

func readPage(t *testing.T, paths ...string) *page {
	var text []byte
	for _, path := range paths {
		for _, name := range append([]string{filepath.Base(path)}, companions[path]...) {
			file, err := os.ReadFile(filepath.Join(filepath.Dir(path), name))
			require.NoError(t, err)
			text = append(text, file...)
		}
	}
	p := &page{t: t, blocks: map[string][]string{}}
	heading := ""
	for i, part := range strings.Split(string(text), "\n```") {
		if i%2 == 1 {
			_, body, _ := strings.Cut(part, "\n")
			p.blocks[heading] = append(p.blocks[heading], body+"\n")
		} else if at := strings.LastIndex(part, "\n## "); at >= 0 {
			heading, _, _ = strings.Cut(part[at+len("\n## "):], "\n")
		}
	}
	return p
}

// take gives the blocks of a section, which must be n, and forgets them.
func (p *page) take(heading string, n int) []string {
	p.t.Helper()
	blocks := p.blocks[heading]
	require.Len(p.t, blocks, n, "blocks under %q", heading)
	delete(p.blocks, heading)
	return blocks
}

// machinesOf lists the machines that the first line of a block names; nil is the operator's.
func machinesOf(block string) []string {
	first, _, _ := strings.Cut(block, "\n")
	if names, ok := strings.CutPrefix(first, "# on "); ok {
		return strings.Split(names, ", ")
	}
	return nil
}

// TestFifteenCommands counts a command once for each machine on which it is typed.
func TestFifteenCommands(t *testing.T) {
	t.Parallel()
	compound := regexp.MustCompile("[;&|(`]|^(for|while|ssh|sh|bash) ")
	count := 0
	for _, block := range readPage(t, manualPath).blocks["Three nodes"] {
		for line := range strings.Lines(block) {
			if command, _, _ := strings.Cut(line, "#"); strings.TrimSpace(command) != "" {
				require.NotRegexp(t, compound, command, "one command on a line")
				count += max(1, len(machinesOf(block)))
			}
		}
	}
	require.Positive(t, count)
	require.LessOrEqual(t, count, 15)
}
