// Package reply buffers the messages for a client. It can hold the answer to a request back, so that the request can be run again
// unnoticed, and so that no CommandComplete precedes the outcome of its commit. It is pure.
package reply

import (
	"hash/crc32"
	"slices"

	"mtm/sql/gateway/internal/wire"
)

// Sizes, in bytes.
const (
	WriteAt     = 16 << 10 // so much is written, whatever follows
	readLimit   = 16 << 10 // of the answer to a read that is held back: it is rarely run again, and its client may wait for the first rows
	answerLimit = 1 << 20  // of any other answer
	cancelHold  = 1 << 20  // beyond those, while a request to cancel the statement is on its way

	maxSentNotices = 4096 // of one request that are remembered; a repetition sends later ones again
)

// Hold says what is held back.
type Hold uint8

// The holds.
const (
	None     Hold = iota
	Answer        // all, up to readLimit
	Complete      // all, up to answerLimit, and then still each CommandComplete with what follows it
)

// Buffer is the output of one session. The zero value is ready.
type Buffer struct {
	// Leased: what was read may go out only while the node has a lease.
	Leased bool
	// Calm: a commit is under way, and a few bytes before its answer are not worth waking the client for.
	Calm bool

	buf     []byte
	free    int // so much of buf is not held back
	hold    Hold
	holding bool // what is added is held back
	spilled bool // some of what was to be held back was let go
	extra   int  // so much may be held back beyond the limit
	stage   stage
	failed  bool // see Failed

	sent   []uint32 // checksums of the notices that went ahead of a held answer
	raised int      // how many of those the current attempt has raised
}

// Due is how many bytes are to be written.
func (b *Buffer) Due() int {
	if b.Calm && b.free < WriteAt {
		return 0
	}
	return b.free
}

// Take gives them, in spare.
func (b *Buffer) Take(spare []byte) []byte {
	n := b.Due()
	if cap(spare) > 4*WriteAt {
		spare = nil
	}
	out := b.buf[:n]
	b.buf, b.free = append(spare[:0], b.buf[n:]...), b.free-n
	return out
}

// NewRequest forgets what concerned the request before, whose answer has been taken.
func (b *Buffer) NewRequest() { b.Leased, b.sent, b.raised, b.failed = false, nil, 0, false }

// Failed reports whether the answer to the request has an error. Ask it only of an answer without rows: a piece of a row can look like an error.
func (b *Buffer) Failed() bool { return b.failed }

// Add gives the client a message, or a piece of one.
func (b *Buffer) Add(msg []byte) {
	b.failed = b.failed || len(msg) > 0 && msg[0] == 'E'
	if b.stage.on {
		b.addStaged(msg)
	} else {
		b.add(msg)
	}
}

func (b *Buffer) add(msg []byte) {
	b.buf = append(b.buf, msg...)
	if b.holding && b.overfull(0) {
		b.Spill()
	}
	if !b.holding {
		b.free = len(b.buf)
	}
}

// AddComplete is Add for a CommandComplete.
func (b *Buffer) AddComplete(msg []byte) {
	if b.stage.on {
		b.completeStaged(msg)
		return
	}
	if b.hold == Complete && (!b.holding || b.overfull(len(msg))) {
		b.Spill()
		b.holding = true
	}
	b.Add(msg)
}

// AddAside gives the client what belongs to no answer, such as a notification. It is never dropped, and waits only for a staged answer.
func (b *Buffer) AddAside(msg []byte) {
	if b.stage.on {
		b.stage.asides = append(b.stage.asides, msg...)
	} else {
		b.addAside(msg)
	}
}

func (b *Buffer) addAside(msg []byte) {
	b.buf = slices.Insert(b.buf, b.free, msg...)
	b.free += len(msg)
}

// AddNotice gives the client a NoticeResponse, unless it has it from an earlier attempt. It reports whether that is held back: so the
// messages of a quick statement keep their order. If the statement goes on running, SendNotices is due.
func (b *Buffer) AddNotice(msg []byte) (held bool) {
	if b.raised < len(b.sent) && b.sent[b.raised] == crc32.ChecksumIEEE(msg) {
		b.raised++
		return false
	}
	b.sent = b.sent[:b.raised]
	if !b.holding || b.stage.on {
		b.Add(msg)
		return false
	}
	if b.buf = append(b.buf, msg...); b.overfull(0) {
		b.SendNotices()
		return false
	}
	return true
}

// SendNotices lets the notices that are held back go ahead of the rest. The request can still be run again.
func (b *Buffer) SendNotices() {
	held := slices.Clone(b.buf[b.free:])
	b.buf = b.buf[:b.free]
	for len(held) > 0 {
		size := min(wire.Size(held), len(held)) // a long row comes in pieces
		if msg := held[:size]; msg[0] != 'N' {
			b.buf = append(b.buf, msg...)
		} else if b.addAside(msg); len(b.sent) < maxSentNotices {
			b.sent = append(b.sent, crc32.ChecksumIEEE(msg))
			b.raised = len(b.sent)
		}
		held = held[size:]
	}
}

// Hold lets go of what is held back, and holds what follows as h says.
func (b *Buffer) Hold(h Hold) {
	b.free, b.hold, b.holding, b.spilled, b.extra = len(b.buf), h, h != None, false, 0
}

// Spill lets go of what is held back, in the middle of an answer.
func (b *Buffer) Spill() { b.free, b.holding, b.spilled = len(b.buf), false, true }

func (b *Buffer) overfull(more int) bool {
	limit := answerLimit
	if b.hold == Answer {
		limit = readLimit
	}
	return len(b.buf)-b.free+more > limit+b.extra
}

// HoldMore raises the limit, so that a statement's rows do not overtake its cancel. It fails if the client has part of the answer.
func (b *Buffer) HoldMore() bool {
	if !b.spilled {
		b.extra = cancelHold
	}
	return !b.spilled
}

// Intact reports whether all output since Hold is still here.
func (b *Buffer) Intact() bool { return b.holding && !b.spilled }

// Drop throws away what is held back.
func (b *Buffer) Drop() { b.buf, b.raised, b.failed = b.buf[:b.free], 0, false }

// DropResults throws away the held results of what has failed: a CommandComplete says that a Query is committed, and some drivers take an
// error behind it for a broken connection. The client must know which statements are prepared or closed: that stays, with all before it.
func (b *Buffer) DropResults() {
	first, left := len(b.buf), false
	for at := b.free; at < len(b.buf); at += wire.Size(b.buf[at:]) {
		switch b.buf[at] {
		case '1', '3': // ParseComplete, CloseComplete
			left, first = left || first < at, len(b.buf)
		case 'D', 'C', 'I', 's', 'H', 'V':
			first = min(first, at)
		}
	}
	b.buf = b.buf[:first]
	b.Leased = b.Leased && (left || !b.Intact()) // else nothing is left of what was read
}

// DropLastComplete removes the last CommandComplete that is held back.
func (b *Buffer) DropLastComplete() {
	from, to := 0, 0
	for at := b.free; at < len(b.buf); at += wire.Size(b.buf[at:]) {
		if b.buf[at] == 'C' {
			from, to = at, at+wire.Size(b.buf[at:])
		}
	}
	b.buf = slices.Delete(b.buf, from, to)
}
