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

// notices is what is known of the current unit's notices; outMu guards it.
type notices struct {
	timer *time.Timer // runs while some are buffered
	sent  []uint32    // checksums of those that were sent ahead
	next  int         // how many of those the current attempt has raised
}

// emitNotice gives the client a NoticeResponse.
func (s *session) emitNotice(msg []byte) {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	n := &s.notices
	if n.next < len(n.sent) && n.sent[n.next] == crc32.ChecksumIEEE(msg) {
		n.next++
		return
	}
	n.sent = n.sent[:n.next]
	if s.holdAt < 0 {
		s.appendOut(msg)
		return
	}
	s.out = append(s.out, msg...)
	if len(s.out)-s.holdAt > holdLimit {
		s.sendNoticesAhead()
	} else if n.timer == nil {
		n.timer = time.AfterFunc(noticeDelay, s.noticesAreDue)
	}
}

func (s *session) noticesAreDue() {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	s.notices.timer = nil
	s.mu.Lock()
	running := s.owed() > 0 && s.dead == nil
	s.mu.Unlock()
	if running && s.holdAt >= 0 && !s.calm {
		s.sendNoticesAhead()
	}
}

// sendNoticesAhead writes the buffered notices and keeps the rest; outMu is held.
func (s *session) sendNoticesAhead() {
	n := &s.notices
	var rest []byte
	buffered := slices.Clone(s.out[s.holdAt:])
	s.out = s.out[:s.holdAt]
	for len(buffered) > 0 {
		size := min(1+int(binary.BigEndian.Uint32(buffered[1:])), len(buffered)) // a long row comes in pieces
		msg := buffered[:size]
		if buffered = buffered[size:]; msg[0] != 'N' {
			rest = append(rest, msg...)
			continue
		}
		s.out = append(s.out, msg...)
		if len(n.sent) < maxSentNotices {
			n.sent = append(n.sent, crc32.ChecksumIEEE(msg))
			n.next = len(n.sent)
		}
	}
	s.holdAt = len(s.out)
	s.out = append(s.out, rest...)
	s.writeOut()
}

// forgetNotices is for the beginning of a unit.
func (s *session) forgetNotices() {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	if s.notices.timer != nil {
		s.notices.timer.Stop()
	}
	s.notices = notices{}
}
