package wire_test

import (
	"bytes"
	"testing"

	"mtm/sql/gateway/internal/wire"
)

func FuzzReader(f *testing.F) {
	f.Add([]byte{'Q', 0, 0, 0, 5, 0})
	f.Add([]byte{'Q', 255, 255, 255, 255, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		r := wire.NewReader(bytes.NewReader(data))
		used := 0
		for {
			_, size, err := r.Header()
			if err != nil {
				return
			}
			if wire.Fits(size) {
				msg, err := r.Take(size)
				if err != nil {
					return
				}
				if !bytes.Equal(msg, data[used:used+size]) {
					t.Fatal("not what was sent")
				}
			} else if r.Discard(size) != nil {
				return
			}
			used += size
		}
	})
}
