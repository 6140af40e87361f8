package wal

import (
	"hash/crc32"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

var testLayout = layout{magic: formats[15].magic, pageSize: 128, segmentSize: 1024}

// sealed is a record with the given headers and data behind its fixed header.
func sealed(m manager, info uint8, body []byte) []byte {
	b := append(make([]byte, recordHeader), body...)
	order.PutUint32(b, uint32(len(b)))
	order.PutUint32(b[offsetXID:], 7)
	b[offsetInfo], b[offsetManager] = info, byte(m)
	order.PutUint32(b[offsetCRC:], crc32.Update(crc32.Checksum(body, castagnoli), castagnoli, b[:offsetCRC]))
	return b
}

// paged lays records out from position 0.
func paged(records ...[]byte) (log []byte) {
	d := decoder{layout: testLayout}
	for _, r := range records {
		for rest := r; len(rest) > 0; rest = rest[1:] {
			if d.at = mtm.LSN(len(log)); d.at%d.pageSize == 0 {
				header := make([]byte, d.headerSize())
				order.PutUint16(header, d.magic)
				order.PutUint64(header[8:], uint64(d.at))
				if len(rest) < len(r) {
					order.PutUint16(header[2:], pageContinues)
					order.PutUint32(header[16:], uint32(len(rest)))
				}
				log = append(log, header...)
			}
			log = append(log, rest[0])
		}
		log = append(log, make([]byte, -len(log)&(alignment-1))...)
	}
	return log
}

func withData(n int) []byte {
	return sealed(managerXLOG, 0, append([]byte{idDataShort, byte(n)}, make([]byte, n)...))
}

// dataLengths feeds log in pieces of at most step bytes more than before.
func dataLengths(log []byte, step int) (lengths []int, err error) {
	d := decoder{layout: testLayout}
	for end := 0; end < len(log) && err == nil; {
		end = min(end+step, len(log))
		err = d.feed(log[min(int(d.at), end):end], func(r *record) error {
			lengths = append(lengths, len(r.data))
			return nil
		})
	}
	return lengths, err
}

func TestRecordsCrossPagesAndPieces(t *testing.T) {
	want := []int{54, 1, 250, 9, 200, 200, 200, 30}
	var records [][]byte
	for _, n := range want {
		records = append(records, withData(n))
	}
	for step := 1; step < 200; step++ {
		got, err := dataLengths(paged(records...), step)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

func TestRecordThatACrashCutOffIsDropped(t *testing.T) {
	log := slices.Concat(paged(withData(200))[:128], paged(withData(62), withData(5))[128:])
	_, err := dataLengths(log, len(log))
	require.ErrorIs(t, err, ErrFormat)
	order.PutUint16(log[128+2:], pageOverwrites)
	got, err := dataLengths(log, len(log))
	require.NoError(t, err)
	require.Equal(t, []int{5}, got)
}

func TestDamageIsAnError(t *testing.T) {
	for name, at := range map[string]int{"format": 0, "page address": 128 + 8, "length of the rest": 128 + 16, "data": 100, "transaction": longPageHeader + offsetXID} {
		log := paged(withData(200))
		log[at]++
		_, err := dataLengths(log, len(log))
		require.ErrorIs(t, err, ErrFormat, name)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(uint8(managerHeap), uint8(heapLock), slices.Concat([]byte{0, 0, 0, 0}, make([]byte, 16), []byte{idDataShort, 8}, make([]byte, 8)))
	f.Add(uint8(managerXact), uint8(xactAbortPrepared|xactHasInfo), append([]byte{idDataShort, 16}, make([]byte, 16)...))
	f.Fuzz(func(t *testing.T, m, info uint8, body []byte) {
		d, k := decoder{layout: testLayout}, newTracker(0, formats[15])
		if err := d.feed(paged(sealed(manager(m), info, body)), k.add); err != nil {
			require.ErrorIs(t, err, ErrFormat)
		}
		for _, txn := range k.open {
			txn.RowLocks()
		}
	})
}

// An insert that clears a bit of the visibility map refers to that page too.
func TestRowIsInTheFirstBlock(t *testing.T) {
	const visibilityMap = 2
	reference := func(id, fork uint8, size uint16) []byte {
		return append(order.AppendUint16([]byte{id, fork}, size), make([]byte, 16)...)
	}
	b := sealed(managerHeap, heapInsert, slices.Concat(reference(0, 0, 3), reference(1, visibilityMap, 0), []byte{idDataShort, 4}, []byte("rowmain")))
	var r record
	require.NoError(t, r.parse(b, len(b)))
	require.Equal(t, []string{"row", "main"}, []string{string(r.blockData), string(r.data)})
	require.Len(t, r.pages, 1)
}
