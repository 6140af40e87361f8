package gateway

import (
	"context"
	"time"

	"mtm/sql/gateway/internal/wire"

	"mtm"
)

// What a client reads must be true when he is told: this node may have been cut off, or stopped, since it was read. So the
// lease is asked for before a statement, and again before each write of its answer. The answer to a commit is no read:
// what is decided is decided.

// admit lets a statement that reads or writes data run, or says why not.
func (s *session) admit(ctx context.Context, write bool) *mtm.Error {
	if s.profile.admin == adminVerified {
		return nil
	}
	if e := asErrorOrNil(s.srv.conf.Commits.Admit(ctx, write)); e != nil {
		return e
	}
	s.out.leased.Store(true)
	return nil
}

// deliver writes output to the client; output.mu is held. After an error nothing more is written.
func (s *session) deliver(b []byte) error {
	err := s.checkLease()
	if err == nil {
		_, err = s.client.Write(b)
		s.srv.count.toClient.Add(int64(len(b)))
	}
	if err != nil {
		s.abandon()
	}
	return err
}

// checkLease asks once more before an answer goes out. If it may not go, the client is told so instead, and
// the session ends: he may have seen part of the answer.
func (s *session) checkLease() error {
	if !s.out.leased.Load() {
		return nil
	}
	e := asErrorOrNil(s.srv.conf.Commits.Admit(context.Background(), false))
	if e == nil {
		return nil
	}
	e = s.orUnknown(e)
	s.client.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = s.client.Write(wire.AppendError(nil, 'E', "FATAL", e))
	if c, ok := s.client.(interface{ CloseWrite() error }); ok {
		_ = c.CloseWrite()
	}
	return e
}

// abandon ends what runs for a client that nobody can reach any more, unless it is being committed.
func (s *session) abandon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commit.phase == commitIdle {
		s.back.Close()
	}
}

// orUnknown is what ends the session: e, unless something may still be committed.
func (s *session) orUnknown(e *mtm.Error) *mtm.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commit.phase == commitIdle {
		return e
	}
	return mtm.Unknown(s.commit.gid, e.Msg)
}

// askAdmin finds out whether the client is an operator, who gets in while the node is not online.
func (s *session) askAdmin() error {
	if s.profile.admin == adminNone {
		return nil
	}
	st, err := s.do(roleAsk, injAdmin)
	if err == nil && st.err == nil && st.value == "t" {
		s.profile.admin = adminVerified
	}
	return err
}
