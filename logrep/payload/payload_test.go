package payload_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/payload"
)

type bytesFile struct{ *bytes.Reader }

func (bytesFile) Close() error { return nil }

// readAll gives the frames of a payload, and its error unless that is the end.
func readAll(r *payload.Reader) (frames []payload.Frame, err error) {
	for {
		f, err := r.Next()
		if err == io.EOF {
			return frames, nil
		}
		if err != nil {
			return frames, err
		}
		frames = append(frames, f)
	}
}

func TestPayloadRoundTrip(t *testing.T) {
	spills := pgtest.NewDirSpills(t)
	for _, limit := range []int{1 << 20, 16} {
		w := payload.NewWriter(spills, limit)
		var want []payload.Frame
		for i := range uint32(2000) {
			body := bytes.Repeat([]byte{byte(i)}, int(i%100))
			require.NoError(t, w.Frame(i%5, 'I', body))
			if i%5 != 3 {
				want = append(want, payload.Frame{'I', body})
			}
		}
		p, err := w.Finish([]uint32{3, 7}, mtm.PayloadDDL)
		require.NoError(t, err)
		require.Equal(t, limit == 16, p.Spill != "")
		r, err := payload.Open(p, spills)
		require.NoError(t, err)
		got, err := readAll(r)
		require.NoError(t, err)
		require.Equal(t, len(want), len(got))
		for i := range want {
			require.Equal(t, want[i].Kind, got[i].Kind)
			require.True(t, bytes.Equal(want[i].Body, got[i].Body))
		}
		r.Close()
	}
}

// failingSpill fails at a chosen step, as a full disk does.
type failingSpill struct {
	at      string
	aborted bool
}

var errDisk = errors.New("no space left")

func (s *failingSpill) Create() (payload.SpillWriter, error)   { return s, s.fail("create") }
func (s *failingSpill) Open(string) (io.ReadSeekCloser, error) { return nil, s.fail("open") }
func (s *failingSpill) Write(b []byte) (int, error)            { return len(b), s.fail("write") }
func (s *failingSpill) Name() string                           { return "f" }
func (s *failingSpill) Commit() error                          { return s.fail("commit") }
func (s *failingSpill) Abort() error                           { s.aborted = true; return nil }
func (s *failingSpill) fail(step string) error {
	if s.at == step {
		return errDisk
	}
	return nil
}

func TestSpillFailuresAreErrors(t *testing.T) {
	for _, at := range []string{"create", "write", "commit"} {
		s := &failingSpill{at: at}
		w := payload.NewWriter(s, 10)
		err := w.Frame(0, 'I', make([]byte, 100<<10))
		if err == nil {
			_, err = w.Finish(nil, 0)
		} else {
			require.NoError(t, w.Abort())
		}
		require.ErrorIs(t, err, errDisk, at)
		require.Equal(t, at != "create", s.aborted, at)
	}
	_, err := payload.Open(mtm.Payload{Spill: "x"}, &failingSpill{at: "open"})
	require.ErrorIs(t, err, errDisk)
}

// A payload says the same inline and in a file, and nothing in it can crash its reader.
func FuzzPayload(f *testing.F) {
	w := payload.NewWriter(nil, 1<<20)
	require.NoError(f, w.Frame(0, 'R', []byte("abc")))
	require.NoError(f, w.Frame(9, 'I', []byte("x")))
	p, err := w.Finish([]uint32{9}, 0)
	require.NoError(f, err)
	f.Add(p.Data)
	f.Add([]byte{1, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		inline, err := payload.OpenInline(data)
		file, fileErr := payload.OpenSpill(bytesFile{bytes.NewReader(data)})
		require.Equal(t, err == nil, fileErr == nil)
		if err != nil {
			return
		}
		a, err := readAll(inline)
		b, fileErr := readAll(file)
		require.Equal(t, err == nil, fileErr == nil)
		require.Equal(t, a, b)
	})
}
