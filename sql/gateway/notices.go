package gateway

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"
)

// The answer to a statement that may be run again is buffered (hold), and its notices with it, so that a quick statement's messages keep their
// order. Notices of a statement that goes on running, or raises many, are sent ahead of the buffered results. It can still be run again then;
// the notices that it repeats are not sent twice.

const (
	noticeDelay    = 50 * time.Millisecond // how long a notice stays buffered while its statement runs
	maxSentNotices = 4096                  // of one unit that are remembered; a repetition sends later ones again
)

// notices is what is known of the current unit's notices; output.mu guards it.
type notices struct {
	timer *time.Timer // runs while some are buffered
	sent  []uint32    // checksums of those that were sent ahead
	next  int         // how many of those the current attempt has raised
}

// emitNotice gives the client a NoticeResponse.
func (o *output) emitNotice(msg []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := &o.notices
	if n.next < len(n.sent) && n.sent[n.next] == crc32.ChecksumIEEE(msg) {
		n.next++
		return
	}
	n.sent = n.sent[:n.next]
	if o.holdAt < 0 {
		o.appendOut(msg)
		return
	}
	o.buf = append(o.buf, msg...)
	if o.overfull(0) {
		o.sendNoticesAhead()
	} else if n.timer == nil {
		n.timer = time.AfterFunc(noticeDelay, o.noticesAreDue)
	}
}

func (o *output) noticesAreDue() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.notices.timer = nil
	if o.running() && o.holdAt >= 0 && !o.calm {
		o.sendNoticesAhead()
	}
}

// sendNoticesAhead writes the buffered notices and keeps the rest; mu is held.
func (o *output) sendNoticesAhead() {
	n := &o.notices
	var rest []byte
	buffered := slices.Clone(o.buf[o.holdAt:])
	o.buf = o.buf[:o.holdAt]
	for len(buffered) > 0 {
		size := min(1+int(binary.BigEndian.Uint32(buffered[1:])), len(buffered)) // a long row comes in pieces
		msg := buffered[:size]
		if buffered = buffered[size:]; msg[0] != 'N' {
			rest = append(rest, msg...)
			continue
		}
		o.buf = append(o.buf, msg...)
		if len(n.sent) < maxSentNotices {
			n.sent = append(n.sent, crc32.ChecksumIEEE(msg))
			n.next = len(n.sent)
		}
	}
	o.holdAt = len(o.buf)
	o.buf = append(o.buf, rest...)
	o.writeOut()
}

// forgetNotices is for the beginning of a unit.
func (o *output) forgetNotices() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.notices.timer != nil {
		o.notices.timer.Stop()
	}
	o.notices = notices{}
}
