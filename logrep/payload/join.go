package payload

import (
	"errors"
	"io"
	"slices"

	"mtm/internal/mtm"
)

const (
	// joinBytes is the size limit for a transaction's changes to be merged with those of others and applied together. Merging more would gain
	// nothing.
	joinBytes = 64 << 10
	// emptyTail is the size of a payload's trailer if no subtransaction was rolled back: the end marker, and the empty list of such subtransactions.
	emptyTail = 8
)

// Joiner merges the payloads of small transactions into that of a group. It implements coordinator.Joiner.
type Joiner struct{}

// Joinable reports whether the transaction p can be merged with others, so that other nodes apply them as one and save work. It must be small, and
// hold only row changes, the session settings under which they were made, row locks and positions of sequences. Any other logical message would
// affect the whole merged transaction.
func (Joiner) Joinable(p mtm.Payload) bool {
	if p.Spill != "" || len(p.Data) > joinBytes {
		return false
	}
	r, err := OpenInline(p.Data)
	if err != nil || len(r.aborted) > 0 {
		return false
	}
	for {
		f, err := r.Next()
		if err != nil {
			return errors.Is(err, io.EOF)
		}
		if !slices.Contains([]byte("RIUD"), f.Kind) && !f.onlyLocksRows() && !f.hasPrefix(mtm.DrawnPrefix) && !f.derivesInAnySession() {
			return false
		}
	}
}

// Join merges the frames of all parts into one payload. Each part must be Joinable.
func (Joiner) Join(parts []mtm.Payload) mtm.Payload {
	size := 1 + emptyTail
	for _, p := range parts {
		size += len(p.Data) - 1 - emptyTail
	}
	data := append(make([]byte, 0, size), payloadVersion)
	for _, p := range parts {
		data = append(data, p.Data[1:len(p.Data)-emptyTail]...)
	}
	return mtm.Payload{Data: data[:size], Size: int64(size)}
}
