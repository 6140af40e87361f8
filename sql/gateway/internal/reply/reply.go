// Package reply buffers the messages for a client. It can hold the answer to a request back, so that the request can be run again
// unnoticed, and so that no CommandComplete precedes the outcome of its commit. It performs no I/O.
package reply

import (
	"hash/crc32"
	"slices"

	"mtm/sql/gateway/internal/wire"
)

// The limits on how much output is buffered for a client. Sizes are in bytes.
const (
	// WriteAt is the amount of output that is written to the client without waiting for more.
	WriteAt = 16 << 10
	// readLimit is how much of a read's response is held back. Reads are rarely retried, and the client may be waiting for the first rows.
	readLimit = 16 << 10
	// answerLimit is how much of the response to a write or a locking statement is held back from the client, so that the statement can be retried
	// unnoticed after a conflict.
	answerLimit = 1 << 20
	// cancelHold is how many more bytes of a response are held back from the client while a cancel request is in flight, so that the cancelled
	// statement can still be retried unnoticed.
	cancelHold = 1 << 20

	// maxSentNotices is how many sent notices are remembered per request. A retry of the request sends any further ones a second time.
	maxSentNotices = 4096
)

// Hold says which output a Buffer holds back from the client.
type Hold uint8

// The policies for holding a response back from the client, so that its request can be retried unnoticed. None holds nothing back.
const (
	None Hold = iota
	// Answer holds back the response to a read, up to readLimit bytes, so that the read can be retried unnoticed if it turns out to write.
	Answer
	// Complete holds back the response to a write until its commit is decided, so that the write can be retried unnoticed. Beyond answerLimit bytes,
	// rows are let through, but not a CommandComplete or what follows it, which the client would take as proof of the commit.
	Complete
)

// Buffer is the output of one session. The zero value is ready.
type Buffer struct {
	// Leased is true if the output has results of a read, which may be sent only while the node holds its lease (its permission to serve reads).
	Leased bool
	// Calm is true during a commit. Fewer than WriteAt bytes of output then stay buffered, so that they reach the client in one write with the
	// commit's result.
	Calm bool

	buf []byte
	// free is the number of bytes at the start of buf that are not held back.
	free int
	hold Hold
	// holding is true while new output is kept from the client, so that the request can still be retried unnoticed.
	holding bool
	// spilled is true if part of a response had to go to the client early, so that the request can no longer be retried unnoticed.
	spilled bool
	// extra raises the limit on how many bytes of a response are held back from the client. It is set when the gateway is about to cancel the
	// statement, so that the statement can still be retried unnoticed.
	extra int
	stage stage
	// failed is true if the response to the client's current request contains an ErrorResponse.
	failed bool

	// sent has the checksums of the notices that were sent ahead of a held-back response, so that a retry does not send them again.
	sent []uint32
	// raised counts the notices that the current attempt of a request has raised and that the client already has, so that a retry can skip
	// duplicates.
	raised int
}

// Due returns the number of bytes that should be written to the client now.
func (b *Buffer) Due() int {
	if b.Calm && b.free < WriteAt {
		return 0
	}
	return b.free
}

// Take removes and returns the bytes that are due to the client. The Buffer reuses spare as its next buffer.
func (b *Buffer) Take(spare []byte) []byte {
	n := b.Due()
	if cap(spare) > 4*WriteAt {
		spare = nil
	}
	out := b.buf[:n]
	b.buf, b.free = append(spare[:0], b.buf[n:]...), b.free-n
	return out
}

// NewRequest resets the per-request state. The response to the previous request must have been taken.
func (b *Buffer) NewRequest() { b.Leased, b.sent, b.raised, b.failed = false, nil, 0, false }

// Failed reports whether the response to the current request contains an error. It is reliable only for responses without rows, because a fragment
// of a row can look like an ErrorResponse.
func (b *Buffer) Failed() bool { return b.failed }

// Add appends a message, or a fragment of one, to the output for the client.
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

// AddComplete appends a CommandComplete to the client's output. If the gateway has yet to commit the statement's transaction, the message is held
// back even if earlier rows overflowed the buffer and were sent, because the client would take it as proof of the commit.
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

// AddAside appends an asynchronous message, such as a notification, ahead of any response that is held back from the client for a possible retry. The
// message is never dropped. It is delayed only during a statement that may be undone and repeated, such as SELECT FOR UPDATE (see Stage).
func (b *Buffer) AddAside(msg []byte) {
	if b.stage.on {
		b.stage.asides = append(b.stage.asides, msg...)
	} else {
		b.AddAhead(msg)
	}
}

// AddAhead lets a message go to the client at once, ahead of all that is held back or staged.
func (b *Buffer) AddAhead(msg []byte) {
	b.buf = slices.Insert(b.buf, b.free, msg...)
	b.free += len(msg)
}

// AddNotice appends a NoticeResponse, unless an earlier attempt of the request already sent it. It reports whether the notice is held back, which
// keeps the messages of a quick statement in order. If the statement keeps running, the caller should then call SendNotices.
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

// SendNotices releases the held-back notices ahead of the rest of the response. The request can still be retried afterwards.
func (b *Buffer) SendNotices() {
	held := slices.Clone(b.buf[b.free:])
	b.buf = b.buf[:b.free]
	for len(held) > 0 {
		size := min(wire.Size(held), len(held)) // a long row comes in pieces
		if msg := held[:size]; msg[0] != 'N' {
			b.buf = append(b.buf, msg...)
		} else if b.AddAhead(msg); len(b.sent) < maxSentNotices {
			b.sent = append(b.sent, crc32.ChecksumIEEE(msg))
			b.raised = len(b.sent)
		}
		held = held[size:]
	}
}

// Hold lets all buffered output go to the client, and sets how much of the output that follows is held back until the next call of Hold. A request
// whose response the client has not seen can be retried unnoticed.
func (b *Buffer) Hold(h Hold) {
	b.free, b.hold, b.holding, b.spilled, b.extra = len(b.buf), h, h != None, false, 0
}

// Release lets all buffered output go to the client, and holds back what follows as before.
func (b *Buffer) Release() { b.Hold(b.hold) }

// Spill releases the held-back output in the middle of a response, after which the request cannot be retried unnoticed.
func (b *Buffer) Spill() { b.free, b.holding, b.spilled = len(b.buf), false, true }

func (b *Buffer) overfull(more int) bool {
	limit := answerLimit
	if b.hold == Answer {
		limit = readLimit
	}
	return len(b.buf)-b.free+more > limit+b.extra
}

// HoldMore lets more of a response be buffered while the gateway cancels a slow statement, so that the client sees no rows and the statement can be
// retried. It returns false if part of the response was already released.
func (b *Buffer) HoldMore() bool {
	if !b.spilled {
		b.extra = cancelHold
	}
	return !b.spilled
}

// Intact reports whether the whole response since the last call of Hold is still held back from the client, so that the request can be retried
// unnoticed.
func (b *Buffer) Intact() bool { return b.holding && !b.spilled }

// Drop discards the held-back output.
func (b *Buffer) Drop() { b.buf, b.raised, b.failed = b.buf[:b.free], 0, false }

// DropResults discards the held-back results of a request that has failed. Clients take a CommandComplete to mean that a Query has committed, and
// some drivers treat an error after it as a broken connection. The last ParseComplete or CloseComplete stays, with all before it, because the
// client must know which statements exist.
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
	// Query results may be sent only while a majority permits the node to serve reads (its lease). If all results were dropped, the rest needs no
	// lease.
	b.Leased = b.Leased && (left || !b.Intact())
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
