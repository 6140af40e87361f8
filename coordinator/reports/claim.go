package reports

import (
	"slices"
	"strconv"
	"strings"

	"mtm/internal/mtm"
)

// Claim names the transactions of a writer's node that it may precede: those from From on, and those with the numbers Also.
type Claim struct {
	From mtm.GID
	Also []uint64
}

// A Claim travels among a writer's reads, as the name of a table without a schema.
func (c Claim) String() string {
	text := c.From.String()
	for _, seq := range c.Also {
		text += " " + strconv.FormatUint(seq, 10)
	}
	return text
}

// Split takes the claim out of access. It is nil if the payload has none, as in a journal of an older release.
func Split(access mtm.Access) (mtm.Access, *Claim) {
	for i, table := range access.Reads {
		words := strings.Fields(table.Name)
		if len(words) == 0 || table.Schema[strings.LastIndexByte(table.Schema, 0)+1:] != "" {
			continue
		}
		from, _ := mtm.ParseGID(words[0]) // the zero GID claims all
		c := &Claim{From: from}
		for _, word := range words[1:] {
			seq, _ := strconv.ParseUint(word, 10, 64)
			c.Also = append(c.Also, seq)
		}
		access.Reads = slices.Delete(slices.Clone(access.Reads), i, i+1)
		return access, c
	}
	return access, nil
}

func (c *Claim) covers(s span) bool {
	return c != nil && (s.last >= c.From.Seq || slices.ContainsFunc(c.Also, func(seq uint64) bool { return s.first.Seq <= seq && seq <= s.last }))
}

// Outdated reports whether the claim of gid reaches into an earlier generation, whose members may have had reports, and no longer vote.
func (c *Claim) Outdated(gid mtm.GID) bool { return c != nil && c.From.Gen != gid.Gen }
