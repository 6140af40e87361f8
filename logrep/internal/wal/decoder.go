package wal

import (
	"fmt"
	"hash/crc32"

	"mtm/internal/mtm"
)

// format holds the details of the WAL format that differ between PostgreSQL's major versions.
type format struct {
	magic     uint16 // XLOG_PAGE_MAGIC: the first field of each WAL page, which identifies the format's version
	statsItem int    // bytes of an entry in a commit record's list of dropped statistics
	// publicationNames is the ID of the catalog cache PUBLICATIONNAME.
	publicationNames int8
	multiOffset      int // bytes between a new multixact's ID and the number of its members: their offset, and its alignment
}

var formats = map[int]format{
	15: {0xd110, 12, 46, 4}, 16: {0xd113, 12, 46, 4}, 17: {0xd116, 12, 46, 4}, 18: {0xd118, 16, 48, 4}, 19: {0xd122, 16, 48, 12},
}

// The sizes and flags of a WAL page's header. The first page of a segment has the long header.
const (
	pageHeader     = 24
	longPageHeader = 40

	pageContinues  = 0x0001 // the page begins with the rest of a record from the previous page
	pageOverwrites = 0x0008 // the page should continue a record, but the rest of that record was lost in a crash
)

const (
	alignment  = 8
	infoSwitch = 0x40 // marks a segment switch in a record of managerXLOG: the rest of the segment is unused

	// keptBytes bounds what is buffered of a record, which may have 1 GB. The headers, the pages of a heap record and the start of its
	// main data fit. A transaction's last record is kept whole, for its list of subtransactions.
	keptBytes = 256 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// layout holds the parameters of a server that are needed to parse its WAL pages.
type layout struct {
	magic                 uint16
	pageSize, segmentSize mtm.LSN // the sizes in bytes of a WAL page and of a WAL segment file; both are powers of two
}

// decoder splits the bytes of the WAL into records.
type decoder struct {
	layout
	at mtm.LSN // the position of the next byte that the decoder needs

	// These fields hold the WAL record that is being assembled, possibly from several pages: its parsed form, its buffered bytes and its checksum.
	record      record
	kept        []byte
	total, seen int // the record's length, and how many of its bytes were read; both are 0 between records
	crc         uint32
}

// feed consumes WAL bytes that start at d.at, and calls each for every record that ends within them. It may leave the last few bytes unconsumed.
// The caller must then feed them again, from the new d.at.
func (d *decoder) feed(b []byte, each func(*record) error) error {
	for base := d.at; d.at-base < mtm.LSN(len(b)); {
		rest := b[d.at-base:]
		if d.at&(d.pageSize-1) == 0 {
			if len(rest) < d.headerSize() {
				return nil
			}
			if err := d.enterPage(rest); err != nil {
				return err
			}
			continue
		}
		if d.total == 0 {
			if len(rest) < 4 {
				return nil
			}
			d.record.start, d.total = d.at, int(order.Uint32(rest)) // the length never crosses a page
			if d.total < recordHeader {
				return fmt.Errorf("%w: a record of %d bytes at %v", ErrFormat, d.total, d.at)
			}
		}
		part := rest[:min(len(rest), d.total-d.seen, int(d.pageSize-d.at&(d.pageSize-1)))]
		if d.add(part); d.seen < d.total {
			continue
		}
		if len(part) < d.total {
			part = d.kept
		}
		if err := d.finish(part, each); err != nil {
			return err
		}
	}
	return nil
}

func (d *decoder) headerSize() int {
	if d.at%d.segmentSize == 0 {
		return longPageHeader
	}
	return pageHeader
}

// enterPage checks and skips the header of a page.
func (d *decoder) enterPage(b []byte) error {
	magic, flags, address, rest := order.Uint16(b), order.Uint16(b[2:]), mtm.LSN(order.Uint64(b[8:])), int(order.Uint32(b[16:]))
	if magic != d.magic || address != d.at {
		return fmt.Errorf("%w: the page at %v has format %#x and address %v; expected format %#x", ErrFormat, d.at, magic, address, d.magic)
	}
	if flags&pageOverwrites != 0 {
		d.reset()
	}
	if flags&pageContinues == 0 {
		rest = 0
	}
	if rest != d.total-d.seen {
		return fmt.Errorf("%w: the page at %v continues a record with %d bytes; expected %d", ErrFormat, d.at, rest, d.total-d.seen)
	}
	d.at += mtm.LSN(d.headerSize())
	return nil
}

// add consumes the next bytes of the current record, and updates its checksum. Most records come in one piece, and are not copied.
func (d *decoder) add(b []byte) {
	if len(b) < d.total && (len(d.kept) < keptBytes || manager(d.kept[offsetManager]) == managerXact) {
		d.kept = append(d.kept, b...)
	}
	if header := recordHeader - d.seen; header < len(b) {
		d.crc = crc32.Update(d.crc, castagnoli, b[max(header, 0):])
	}
	d.seen += len(b)
	d.at += mtm.LSN(len(b))
}

// finish verifies and parses the current record, whose buffered bytes are b. It advances d.at to the next record, and passes this one to each.
func (d *decoder) finish(b []byte, each func(*record) error) error {
	r := &d.record
	if crc32.Update(d.crc, castagnoli, b[:offsetCRC]) != order.Uint32(b[offsetCRC:]) {
		return fmt.Errorf("%w: wrong checksum of the record at %v", ErrFormat, r.start)
	}
	if err := r.parse(b, d.total); err != nil {
		return err
	}
	step := mtm.LSN(alignment)
	if r.manager == managerXLOG && r.info == infoSwitch {
		step = d.segmentSize
	}
	d.at = (d.at + step - 1) &^ (step - 1)
	r.end = d.at
	defer d.reset()
	return each(r)
}

func (d *decoder) reset() {
	if cap(d.kept) > 2*keptBytes {
		d.kept = nil
	}
	d.kept, d.total, d.seen, d.crc = d.kept[:0], 0, 0, 0
}
