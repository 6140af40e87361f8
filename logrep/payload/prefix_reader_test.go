package payload

import (
	"bytes"
	"errors"
	"io"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

type bytesFile struct{ *bytes.Reader }

func (bytesFile) Close() error { return nil }

// withRows is a payload with one insert for each subtransaction, a message where that is 0, and the list of rollbacks.
func withRows(t testing.TB, subxids []uint32, aborted ...uint32) []byte {
	w := NewWriter(nil, math.MaxInt)
	for i, subxid := range subxids {
		kind := byte('I')
		if subxid == 0 {
			kind = 'M'
		}
		require.NoError(t, w.Frame(subxid, kind, bytes.Repeat([]byte{byte(i)}, i+1)))
	}
	p, err := w.Finish(aborted, 0)
	require.NoError(t, err)
	return p.Data
}

func readFrames(next func() (Frame, error)) (frames []Frame, err error) {
	for {
		f, err := next()
		if err != nil {
			return frames, err
		}
		frames = append(frames, f)
	}
}

// readEarly reads the first size bytes as a prefix, knowing of some rollbacks, and then the rest. It also says how many frames came early.
func readEarly(data []byte, size int, known ...uint32) (frames []Frame, early int, err error) {
	r := NewPrefixReader(bytes.NewReader(data))
	for _, subxid := range known {
		if err := r.RollBack(subxid); err != nil {
			return nil, 0, err
		}
	}
	frames, err = readFrames(func() (Frame, error) { return r.Next(int64(size)) })
	if !errors.Is(err, ErrIncomplete) && !errors.Is(err, ErrNoRow) {
		return nil, 0, err
	}
	rest, err := r.Rest(bytesFile{bytes.NewReader(data)})
	if err != nil {
		return nil, 0, err
	}
	late, err := readFrames(rest.Next)
	if !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	return slices.Concat(frames, late), len(frames), nil
}

func readWhole(t testing.TB, data []byte) []Frame {
	r, err := OpenInline(data)
	require.NoError(t, err)
	frames, err := readFrames(r.Next)
	require.ErrorIs(t, err, io.EOF)
	return frames
}

func TestAPrefixAndItsRestAreThePayload(t *testing.T) {
	data := withRows(t, []uint32{10, 11, 10, 12, 0, 10}, 11)
	most := 0
	for size := range len(data) + 1 {
		frames, early, err := readEarly(data, size, 11)
		require.NoError(t, err)
		require.Equal(t, readWhole(t, data), frames)
		most = max(most, early)
	}
	require.Equal(t, 3, most, "the rows before the message, without the one that was rolled back")
}

func TestAPrefixWithRowsThatWereRolledBackHasNoRest(t *testing.T) {
	for _, top := range []uint32{10, math.MaxUint32 - 1} { // the second wraps around
		data := withRows(t, []uint32{top, top + 5, top}, top+5)
		_, _, err := readEarly(data, len(data))
		require.ErrorIs(t, err, ErrTakenBack)
		_, early, err := readEarly(data, 1+frameHeader+2)
		require.NoError(t, err, "the rollback lies behind the prefix")
		require.Equal(t, 1, early)
	}
	data := withRows(t, []uint32{10, 11})
	_, _, err := readEarly(data, len(data), 11)
	require.ErrorIs(t, err, ErrPayload, "a row was skipped that counts")
}

// FuzzPrefixReader: whatever can be read in two parts has the frames of the whole.
func FuzzPrefixReader(f *testing.F) {
	f.Add(withRows(f, []uint32{10, 11, 10, 0}, 11), uint(30), uint32(11))
	f.Add(withRows(f, []uint32{10, 11, 12}, 12), uint(12), uint32(0))
	f.Fuzz(func(t *testing.T, data []byte, size uint, rolledBack uint32) {
		known := slices.DeleteFunc([]uint32{rolledBack}, func(subxid uint32) bool { return subxid == 0 })
		if frames, _, err := readEarly(data, int(size%uint(len(data)+1)), known...); err == nil {
			require.Equal(t, readWhole(t, data), frames)
		}
	})
}
