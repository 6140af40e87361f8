package wal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"mtm/internal/mtm"
)

// ErrFormat is wrapped by all errors about WAL that does not have the expected format or content.
var ErrFormat = errors.New("unexpected content of the write-ahead log")

// order is the byte order of the PostgreSQL server, which runs on this machine.
var order = binary.NativeEndian

// File names a relation's storage, as pg_filenode_relation takes it. Database is 0 for a shared catalog.
type File struct{ Tablespace, Database, Node uint32 }

func readFile(b []byte) File { return File{order.Uint32(b), order.Uint32(b[4:]), order.Uint32(b[8:])} }

// TID is the place of a row version in its file.
type TID struct {
	Block  uint32
	Offset uint16
}

// String formats t in PostgreSQL's notation, such as "(3,14)".
func (t TID) String() string { return fmt.Sprintf("(%d,%d)", t.Block, t.Offset) }

// page is a block of a relation's main fork.
type page struct {
	file  File
	block uint32
}

// manager is the resource manager that wrote a record.
type manager uint8

const (
	managerXLOG      manager = 0
	managerXact      manager = 1
	managerStorage   manager = 2
	managerMultiXact manager = 6
	managerStandby   manager = 8
	managerHeap2     manager = 9
	managerHeap      manager = 10
	managerMessage   manager = 21
)

// record is one parsed WAL record. Its slices are valid only until the next record is read.
type record struct {
	start, end mtm.LSN
	xid        uint32 // the transaction or subtransaction that wrote the record, or 0 if none did
	top        uint32 // the top-level transaction, in the first record of a subtransaction; else 0
	imported   bool   // the writing session has a replication origin, which normally means that it applies another node's changes
	manager    manager
	info       uint8  // the four bits of xl_info that belong to the resource manager
	pages      []page // the referenced pages of main forks, in the order of their ids
	blockData  []byte // the data of the first block reference, without its page image; nil if it was cut off
	data       []byte // the main data; cut short if the record is over keptBytes
}

// The fixed header of a record.
const (
	recordHeader  = 24
	offsetXID     = 4
	offsetInfo    = 16
	offsetManager = 17
	offsetCRC     = 20
)

// The IDs of the variable headers that follow a record's fixed header. IDs up to maxBlockID introduce block references.
const (
	maxBlockID  = 32
	idTopXID    = 252
	idOrigin    = 253
	idDataLong  = 254
	idDataShort = 255
)

// Flags of a block reference, and of its page image.
const (
	blockFork       = 0x0f
	blockHasImage   = 0x10
	blockSameFile   = 0x80
	imageHasHole    = 0x01
	imageCompressed = 0x04 | 0x08 | 0x10
)

// cursor reads a record's fields one after the other. A read past the end returns zeros, and sets short.
type cursor struct {
	b     []byte
	short bool
}

var zeros [16]byte

// take consumes and returns the next n bytes. n must be at most 16.
func (c *cursor) take(n int) []byte {
	if len(c.b) < n {
		c.b, c.short = nil, true
		return zeros[:n]
	}
	field := c.b[:n]
	c.b = c.b[n:]
	return field
}

func (c *cursor) u8() uint8   { return c.take(1)[0] }
func (c *cursor) u16() uint16 { return order.Uint16(c.take(2)) }
func (c *cursor) u32() uint32 { return order.Uint32(c.take(4)) }
func (c *cursor) file() File  { return readFile(c.take(12)) }

// count reads the length of an array whose elements have size bytes, and checks that they can follow.
func (c *cursor) count(size int) int {
	n := int(c.u32())
	if n > len(c.b)/size {
		c.b, c.short = nil, true
		return 0
	}
	return n
}

// parse fills r from b, the first bytes of a record of total bytes.
func (r *record) parse(b []byte, total int) error {
	r.xid, r.info, r.manager = order.Uint32(b[offsetXID:]), b[offsetInfo]&0xf0, manager(b[offsetManager])
	r.top, r.imported, r.pages, r.blockData, r.data = 0, false, r.pages[:0], nil, nil
	c := cursor{b: b[recordHeader:]}
	var file File
	blockData, mainData := 0, 0
	firstFrom, firstTo := 0, 0
	for !c.short && mainData == 0 && len(b)-len(c.b)+blockData < total {
		switch id := c.u8(); {
		case id == idDataShort:
			mainData = int(c.u8())
		case id == idDataLong:
			mainData = int(c.u32())
		case id == idOrigin:
			r.imported = c.u16() != 0
		case id == idTopXID:
			r.top = c.u32()
		case id <= maxBlockID:
			image, data := r.parseBlock(&c, &file)
			if id == 0 { // more block references may follow, such as a page of the visibility map
				firstFrom, firstTo = image, image+data
			}
			blockData += image + data
		default:
			return fmt.Errorf("%w: header %d in the record at %v", ErrFormat, id, r.start)
		}
	}
	if c.short || len(b)-len(c.b)+blockData+mainData != total {
		return fmt.Errorf("%w: the parts of the record at %v do not add up to its length", ErrFormat, r.start)
	}
	if firstTo <= len(c.b) {
		r.blockData = c.b[firstFrom:firstTo]
	}
	r.data = c.b[min(blockData, len(c.b)):]
	return nil
}

// parseBlock reads a block reference, and returns the sizes of its page image and of its data. *file holds the file of the previous reference,
// and is updated if this reference names its own.
func (r *record) parseBlock(c *cursor, file *File) (imageSize, dataSize int) {
	flags, size := c.u8(), int(c.u16())
	if flags&blockHasImage != 0 {
		imageSize = int(c.u16())
		c.u16() // the offset of the hole in the page image
		if image := c.u8(); image&imageHasHole != 0 && image&imageCompressed != 0 {
			c.u16() // the length of the hole
		}
	}
	if flags&blockSameFile == 0 {
		*file = c.file()
	}
	if block := c.u32(); flags&blockFork == 0 {
		r.pages = append(r.pages, page{*file, block})
	}
	return imageSize, size
}
