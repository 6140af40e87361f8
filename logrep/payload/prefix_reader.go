package payload

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// PrefixReader reads the first row changes of a large transaction from a file that is still being written, so that they can be applied before the
// commit. It stops before the first record that is not a relation, an insert, an update, a delete, or their settings and generated values
// (PrefixDerive). Rest continues from there when the file is complete.
type PrefixReader struct {
	file    io.Reader
	read    int64  // bytes taken from file
	buf     []byte // the bytes that were read from file, but not consumed yet
	skipped map[uint32]bool
	// newest is the ID of the youngest subtransaction whose changes Next has returned to be applied, or 0. The rollback of a younger one is handled
	// by skipping its changes; that of any other may come too late, since they may be applied already.
	newest uint32
}

// The errors with which a PrefixReader stops.
var (
	ErrIncomplete = errors.New("the next frame is not written yet")
	ErrNoRow      = errors.New("the next frame is no row")
	ErrTakenBack  = errors.New("rows that were read may have been rolled back to a savepoint")
)

const prefixBuffer = 64 << 10

// NewPrefixReader returns a PrefixReader for a spill file, which must be positioned at its start.
func NewPrefixReader(file io.Reader) *PrefixReader {
	return &PrefixReader{file: file, skipped: map[uint32]bool{}}
}

// Next returns the next frame within the first size bytes of the file, and skips the frames of rolled-back subtransactions. The frame stays
// valid after later calls.
func (r *PrefixReader) Next(size int64) (Frame, error) {
	if r.offset() == 0 {
		if err := r.fill(1, size); err != nil {
			return Frame{}, err
		}
		if r.buf[0] != payloadVersion {
			return Frame{}, fmt.Errorf("%w: version %d", ErrPayload, r.buf[0])
		}
		r.buf = r.buf[1:]
	}
	for {
		if err := r.fill(frameHeader+1, size); err != nil {
			return Frame{}, err
		}
		n, subxid, kind := binary.BigEndian.Uint32(r.buf), binary.BigEndian.Uint32(r.buf[4:]), r.buf[frameHeader]
		switch {
		case n > maxFrame:
			return Frame{}, fmt.Errorf("%w: a frame of %d bytes", ErrPayload, n)
		case n == 0 || kind != 'R' && kind != 'I' && kind != 'U' && kind != 'D' && (kind != 'M' || n > prefixBuffer):
			return Frame{}, ErrNoRow
		}
		end := frameHeader + int(n)
		if err := r.fill(end, size); err != nil {
			return Frame{}, err
		}
		f := Frame{Kind: kind, Body: r.buf[frameHeader+1 : end : end]}
		if kind == 'M' && !f.IsDerive() {
			return Frame{}, ErrNoRow
		}
		r.buf = r.buf[end:]
		switch {
		case subxid == 0 || kind == 'R':
		case r.skipped[subxid]:
			continue
		case r.isNew(subxid):
			r.newest = subxid
		}
		return f, nil
	}
}

// offset returns the file offset of the next frame.
func (r *PrefixReader) offset() int64 { return r.read - int64(len(r.buf)) }

// fill makes at least n bytes available in r.buf. It allocates a new buffer, because returned frames still refer to the old one.
func (r *PrefixReader) fill(n int, size int64) error {
	if len(r.buf) >= n {
		return nil
	}
	left := size - r.offset()
	if left < int64(n) {
		return ErrIncomplete
	}
	buf := make([]byte, min(left, int64(max(n, prefixBuffer))))
	got, err := io.ReadFull(r.file, buf[copy(buf, r.buf):])
	if err != nil {
		return fmt.Errorf("spill file: %w", err)
	}
	r.buf, r.read = buf, r.read+int64(got)
	return nil
}

// isNew reports whether subxid is younger than every subtransaction whose changes Next has returned, so that none of its own can have been applied.
// The comparison allows for wraparound.
func (r *PrefixReader) isNew(subxid uint32) bool { return r.newest == 0 || int32(subxid-r.newest) > 0 }

// RollBack makes r skip the changes of the rolled-back subtransaction subxid from now on. It returns ErrTakenBack if Next may already have returned
// one of them, which the caller may have applied.
func (r *PrefixReader) RollBack(subxid uint32) error {
	if !r.skipped[subxid] && !r.isNew(subxid) {
		return ErrTakenBack
	}
	r.skipped[subxid] = true
	return nil
}

// Rest returns a Reader for the transaction's changes that r has not read yet. file must be the same spill file, now complete and opened again; after
// an error the caller closes it. The complete file lists the rolled-back subtransactions. Rest fails if r may have returned a change of one of them,
// or was told to skip a subtransaction that is not listed.
func (r *PrefixReader) Rest(file io.ReadSeekCloser) (*Reader, error) {
	rest, err := OpenSpill(file)
	if err != nil {
		return nil, err
	}
	for subxid := range r.skipped {
		if !rest.aborted[subxid] {
			return nil, fmt.Errorf("%w: subtransaction %d was not rolled back", ErrPayload, subxid)
		}
	}
	for subxid := range rest.aborted {
		if err := r.RollBack(subxid); err != nil {
			return nil, err
		}
	}
	at := max(r.offset(), 1)
	if rest.left -= at - 1; rest.left < 4 {
		return nil, fmt.Errorf("%w: truncated", ErrPayload)
	}
	if _, err := file.Seek(at, io.SeekStart); err != nil {
		return nil, fmt.Errorf("spill file: %w", err)
	}
	return rest, nil
}
