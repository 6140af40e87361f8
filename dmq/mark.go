package dmq

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// NewMarkID makes the Mark.ID of a node that begins as a copy taken in that generation. Peers that have seen it refuse the nodes that
// had the same number before.
func NewMarkID(generation uint64) string { return fmt.Sprintf("%d.%s", generation, rand.Text()) }

// since is the generation that NewMarkID was given; 0 for any other ID.
func (m Mark) since() uint64 {
	number, _, found := strings.Cut(m.ID, ".")
	generation, err := strconv.ParseUint(number, 10, 64)
	if !found || err != nil {
		return 0
	}
	return generation
}

// olderThan reports whether m is an earlier state of the node that known describes, or a node that it has replaced.
func (m Mark) olderThan(known Mark) bool {
	if m.ID == "" {
		return false
	}
	return m.ID == known.ID && m.Record < known.Record || m.since() < known.since()
}
