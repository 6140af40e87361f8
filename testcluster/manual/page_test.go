package manual

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// page is the fenced blocks of a Markdown file, by the heading above them.
type page struct {
	t      *testing.T
	blocks map[string][]string
}

func readPage(t *testing.T, path string) *page {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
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
