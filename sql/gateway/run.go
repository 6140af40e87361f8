package gateway

import (
	"bufio"
	"context"
	"errors"
	"io"
	"time"

	"mtm/sql/gateway/internal/wire"

	"golang.org/x/sync/errgroup"

	"mtm"
)

// run serves an open session to its end.
func (s *session) run(ctx context.Context) error {
	s.srv.register(s)
	defer s.srv.unregister(s)
	if !s.profile.replicated() {
		return s.passThrough(ctx)
	}
	defer s.listensNoMore()
	defer s.releaseAllLocks()
	defer s.keepTables(0)
	stop := context.AfterFunc(ctx, s.shutDown)
	defer stop()
	if s.profile.checksClient {
		s.watchHangUp()
	}
	go func() {
		defer close(s.over)
		s.ended(s.answers())
	}()
	err := s.askAdmin()
	if s.profile.admin == adminVerified {
		s.srv.drain.forget(s)
	}
	if err == nil {
		err = s.serve(ctx)
	}
	s.goodbye(ctx, err)
	<-s.over
	return err
}

// shutDown ends a session because the server stops: what runs is cut off, as by PostgreSQL's fast shutdown; a commit
// that waits learns of it by its context.
func (s *session) shutDown() {
	s.turn.Do(s.srv.conf.Ending)
	s.mu.Lock()
	cut := s.commit.phase == commitIdle || s.commit.phase == commitPermitted
	runs := cut && !s.queue.idle()
	if cut {
		s.back.Close()
	}
	if runs {
		s.cancel.inFlight++
	}
	s.wakeup.closing = true
	s.wake()
	s.mu.Unlock()
	if runs {
		s.cancelBackend() // PostgreSQL would go on with the statement, though nobody listens
	}
}

// stops is why the node serves nobody any more, if it is being stopped.
func (s *Server) stops() *mtm.Error {
	if e := s.conf.Commits.Refused(); e != nil && e.Code == mtm.CodeAdminShutdown {
		return e
	}
	return nil
}

// dismiss ends the session of a client who goes on while the node stops. He is told at once; PostgreSQL's process ends in its turn.
func (s *session) dismiss(e *mtm.Error) error {
	s.out.drop()
	s.out.release(wire.AppendError(nil, 'E', "FATAL", s.orUnknown(e)))
	linger(s.client)
	s.turn.Do(s.srv.conf.Ending)
	return errGone
}

// goodbye tells the client why the session ends, PostgreSQL that it does, and the rest of mtm what became of a permit.
func (s *session) goodbye(ctx context.Context, err error) {
	_, _ = s.back.Write([]byte{'X', 0, 0, 0, 4})
	s.back.Close()
	s.mu.Lock()
	gid, fatal := s.commit.end(), s.queue.fatal
	for s.cancel.inFlight > 0 {
		s.cond.Wait()
	}
	s.mu.Unlock()
	if !gid.IsZero() {
		// The connection broke with PREPARE TRANSACTION on its way.
		e := &mtm.Error{Code: mtm.CodeConnectionLost, Msg: "connection to PostgreSQL was lost", Err: err}
		s.srv.conf.Commits.Prepared(gid, e, true)
		// It is aborted, whatever PostgreSQL made of it: what is not known to be prepared is never precommitted.
		fatal = wire.AppendError(nil, 'E', "FATAL", mtm.Conflict("The connection to PostgreSQL was lost during PREPARE TRANSACTION."))
	}
	if errors.Is(err, errGone) && gid.IsZero() {
		s.client.Close()
		return
	}
	s.client.SetWriteDeadline(time.Now().Add(time.Second))
	var e *mtm.Error
	errors.As(err, &e)
	switch {
	case len(fatal) > 0:
	case ctx.Err() != nil:
		fatal = wire.AppendError(nil, 'E', "FATAL", &mtm.Error{
			Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command",
		})
	case e != nil:
		fatal = wire.AppendError(nil, 'E', "FATAL", e)
	default:
		fatal = wire.AppendError(nil, 'E', "FATAL", &mtm.Error{
			Code: "57P02", Msg: "connection to PostgreSQL was lost", Detail: err.Error(),
		})
	}
	s.out.drop()
	s.out.release(fatal)
	if e != nil && e.Code == mtm.CodeProtocol {
		linger(s.client)
	}
}

// passThrough copies bytes both ways, of a session that does not concern mtm.
func (s *session) passThrough(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		s.back.Close()
		s.client.Close()
	})
	defer stop()
	watch := &sharedWatch{database: s.srv.conf.Database}
	var toBackend, toClient io.Writer = s.back, s.client
	if s.profile.mode != modePhysical {
		client := s.watchStream(0)
		toBackend, toClient = client.toServer(s.back), client
	}
	relay := func(dst io.Writer, src *wire.Reader, look func([]byte) []byte, passText textCopier) error {
		if s.profile.mode == modePhysical {
			return src.CopyTo(dst)
		}
		return copyMessages(bufio.NewWriterSize(dst, flushAt), src, look, passText)
	}
	var g errgroup.Group
	g.Go(func() error {
		defer s.back.Close()
		return relay(toBackend, s.cr, watch.fromClient, watch.passText)
	})
	g.Go(func() error {
		defer s.client.Close()
		return relay(toClient, s.br, watch.fromBackend, nil)
	})
	_ = g.Wait()
	return errGone
}
