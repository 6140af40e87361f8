package payload

import (
	"errors"
	"io"
	"slices"

	"mtm"
)

const (
	joinBytes = 64 << 10 // a larger payload gains nothing from company
	emptyTail = 8        // bytes of the end of the frames, and of an empty list of sub-transactions
)

// Joinable reports whether p is small, and holds row changes, their settings, row locks and positions of sequences only.
// Other logical messages speak of their transaction as a whole.
func Joinable(p mtm.Payload) bool {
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

// Join is one payload with the frames of all parts, which are Joinable.
func Join(parts []mtm.Payload) mtm.Payload {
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
