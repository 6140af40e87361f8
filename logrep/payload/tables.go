package payload

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/logrep/pgoutput"
)

// Tables lists, as schema.name, the tables outside schema mtm whose rows p changes. It is for messages, so it lists none of a spilled payload, and
// stops at a malformed frame.
func Tables(p mtm.Payload) (names []string) {
	in, err := OpenInline(p.Data)
	if err != nil {
		return nil
	}
	var parser pgoutput.Parser
	for f, err := in.Next(); err == nil; f, err = in.Next() {
		if f.Kind != 'R' {
			continue
		}
		m, _ := parser.Parse(f.Kind, f.Body)
		rel, ok := m.(pgoutput.Relation)
		if !ok {
			break
		}
		if rel.Schema != "mtm" {
			names = append(names, rel.Schema+"."+rel.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
