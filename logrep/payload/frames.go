package payload

import "iter"

// Frames iterates over the frames that were written so far, including those of subtransactions that were rolled back. It returns nil if they are
// not all in memory.
func (w *Writer) Frames() iter.Seq[Frame] {
	if w == nil || w.spill != nil {
		return nil
	}
	data := w.data[1:]
	return func(yield func(Frame) bool) {
		for r := (Reader{data: data}); len(r.data) > 0; {
			if f, err := r.Next(); err != nil || !yield(f) {
				return
			}
		}
	}
}
