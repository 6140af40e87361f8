package journal

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/proto"
)

// segmentOf is the bytes of a segment with recs.
func segmentOf(recs ...mtm.Record) []byte {
	b := encodeSegHeader(1, "0123456789abcdef0123456789abcdef")
	for i, r := range recs {
		at := len(b)
		var err error
		if b, err = proto.AppendRecord(beginFrame(b), r); err != nil {
			panic(err)
		}
		b = endFrame(b, at, uint64(i+1), uint64(i))
	}
	return b
}

// FuzzCursor: whatever a segment holds, reading it ends, by an error or at the end, and gives only what was written: the
// frames that follow each other and whose checksums are right.
func FuzzCursor(f *testing.F) {
	whole := segmentOf(prepare(gidOf(1, 1)), commit(gidOf(1, 1)), mtm.RecReserve{Upto: 3}, markOf(2, mtm.Nodes(1, 3), gidOf(1, 7)))
	f.Add(whole, uint64(4), uint64(1))
	f.Add(whole[:len(whole)-9], uint64(4), uint64(2))
	f.Add(whole, uint64(math.MaxUint64), uint64(4))
	f.Add([]byte("short"), uint64(9), uint64(1))
	path := filepath.Join(f.TempDir(), "1.seg")
	f.Fuzz(func(t *testing.T, b []byte, durable, from uint64) {
		require.NoError(t, os.WriteFile(path, b, 0o600))
		from = max(1, from)
		j := &Journal{segments: []*segment{{path: path, base: 1}}, next: durable + 1, size: 1 << 20}
		j.durable.Store(durable)
		c := newCursor(j, from)
		defer c.close()
		for n := 0; ; n++ {
			rec, at, err := c.next()
			if rec == nil || err != nil {
				return
			}
			require.GreaterOrEqual(t, at.index, from)
			require.LessOrEqual(t, n, len(b)/frameHeader)
			again, err := readAt(at)
			require.NoError(t, err)
			require.Equal(t, rec, again)
		}
	})
}

// FuzzSummary: what decodes, encodes and decodes to the same; nothing panics.
func FuzzSummary(f *testing.F) {
	s := newSummary()
	for i, r := range []mtm.Record{prepare(gidOf(1, 4)), commit(gidOf(1, 4)), markOf(3, mtm.Nodes(1, 2)),
		mtm.RecPrepare{GID: gidOf(2, 1), Payload: mtm.Payload{Spill: "0123456789abcdef0123456789abcdef", Size: 9}}} {
		s.note(uint64(i), factOf(r))
	}
	b, err := s.encode()
	require.NoError(f, err)
	f.Add(b)
	f.Add([]byte(sumMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) >= sumHeader { // else nearly nothing gets past the checksum
			binary.LittleEndian.PutUint32(b[len(sumMagic):], crc32.Checksum(b[sumHeader:], castagnoli))
		}
		s, err := decodeSummary(b)
		if err != nil {
			return
		}
		b, err = s.encode()
		require.NoError(t, err)
		again, err := decodeSummary(b)
		require.NoError(t, err)
		require.Equal(t, s, again)
	})
}
