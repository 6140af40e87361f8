package gateway

import (
	"context"

	"mtm/sql/gateway/internal/wire"
)

// copyFrom passes on what the client sends for a COPY FROM STDIN that was just begun, up to its end or its failure. It
// returns at once if the COPY reads a file.
func (s *session) copyFrom(ctx context.Context) error {
	err := s.wait(func() bool { return s.queue.copyIn() || s.queue.syncs == 0 || s.unit.step.err != nil })
	if err != nil {
		return err
	}
	s.setWakeOnDone(true)
	defer s.setWakeOnDone(false)
	for s.copying() {
		if s.cr.Buffered() < 5 {
			if err := s.send(); err != nil {
				return err
			}
		}
		typ, size, err := s.next()
		if err == errWoken {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			continue
		}
		if err != nil {
			return err
		}
		switch typ {
		case 'd', 'c', 'f':
			if typ != 'd' {
				s.endCopy()
			}
			if err := s.relay(size); err != nil {
				return err
			}
			if typ != 'd' {
				return s.send()
			}
		case 'H', 'S':
			if err := s.cr.Discard(size); err != nil { // as PostgreSQL does during COPY
				return err
			}
		default:
			// PostgreSQL says what it thinks of it: 08P01, and hangs up.
			return wire.ProtocolError("unexpected message type during COPY from stdin: " + quoteByte(typ))
		}
	}
	return nil
}

func (s *session) setWakeOnDone(on bool) {
	s.mu.Lock()
	s.wakeup.onDone = on
	s.mu.Unlock()
}

// copying reports whether PostgreSQL still wants data.
func (s *session) copying() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.copyIn() && s.queue.dead == nil
}

// endCopy: what comes next is not for this COPY, even if PostgreSQL has not answered yet.
func (s *session) endCopy() {
	s.mu.Lock()
	s.queue.endCopy()
	s.mu.Unlock()
}

// relay passes a message of the client on, in pieces, many small ones in one write. It waits for PostgreSQL to take them.
func (s *session) relay(size int) error {
	for size > 0 {
		p, err := s.cr.Piece(size)
		if err != nil {
			return err
		}
		size -= len(p)
		s.toBackend = append(s.toBackend, p...)
		if len(s.toBackend) >= flushAt || s.cr.Buffered() == 0 {
			if err := s.send(); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyMessage is CopyData, CopyDone or CopyFail outside of copyFrom: of a COPY in the client's own block, or of one
// that has failed meanwhile, whose rest is dropped.
func (s *session) copyMessage(typ byte, size int) error {
	if err := s.wait(func() bool { return s.queue.copyIn() || s.queue.syncs == 0 || s.queue.skipping() }); err != nil {
		return err
	}
	if !s.copying() {
		return s.cr.Discard(size)
	}
	if typ != 'd' {
		s.endCopy()
	}
	if err := s.relay(size); err != nil || typ == 'd' && s.cr.Buffered() >= 5 { // more comes at once
		return err
	}
	return s.send()
}
