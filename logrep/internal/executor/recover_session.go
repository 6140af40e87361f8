package executor

import (
	"context"
	"errors"
	"fmt"
	"io"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
)

// RecoverSession is the connection over which recovery commits.
type RecoverSession struct {
	*Session
	single int    // groups that are yet to be done without gathering, for that has failed
	doubt  int    // how many that were the last time
	Rows   uint64 // of the group
}

const (
	gatherPause    = 16 // groups
	gatherPauseMax = 4096
)

// RecoverGroup commits all of group in one transaction, with the position of the last.
func (s *RecoverSession) RecoverGroup(ctx context.Context, group []RecoverJob, together *Gather) error {
	if err := s.redo(ctx, group[0]); err != nil {
		return &BrokenError{err}
	}
	if s.nstmt > maxStmts {
		if err := s.forget(); err != nil {
			return err
		}
	}
	s.stale, s.Rows = false, 0
	at := group[len(group)-1].At
	s.sendOnce("BEGIN", sentStmt{})
	s.sendOnce(sayRecovered, sentStmt{})
	for _, job := range group {
		if err := s.apply(job, together); err != nil {
			return fmt.Errorf("%s: %w", job.GID, err)
		}
	}
	if together != nil {
		if err := s.newTxn(&Job{}, together).endHeld(); err != nil {
			return err
		}
	}
	s.checkDeferred()
	if err := s.drain(); err != nil { // the answers are counted before anything is committed
		return err
	}
	// Not before: what a user prepared is prepared on the way, and must not carry the position.
	s.sendOnce(fmt.Sprintf("INSERT INTO mtm.recovered (at) VALUES (%d) ON CONFLICT (id) DO UPDATE SET at = excluded.at", at), sentStmt{})
	s.sendOnce("COMMIT", sentStmt{})
	s.sync()
	if err := s.Flush(); err != nil {
		return err
	}
	if err := s.answers(); err != nil {
		return err
	}
	if err := s.ready(); err != nil {
		return err
	}
	s.settled()
	s.waived.nextTransaction()
	if err := s.Cleanse(); err != nil {
		return err
	}
	for _, job := range group {
		if job.Payload.Has(mtm.PayloadDDL) {
			s.cfg.Catalog.Changed()
		}
	}
	if first := group[0].GID; s.cfg.Catalog.IsAnnouncing(first) {
		if err := postgres.CarryOut(ctx, s.Conn, s.cfg.Catalog); err != nil {
			return &BrokenError{err}
		}
		s.cfg.Catalog.AnnouncesNot(first)
	}
	return nil
}

// NewGather is for the changes of group, or nil: each is sent by itself.
func (s *RecoverSession) NewGather(group []RecoverJob) *Gather {
	if s.single > 0 {
		s.single--
		return nil
	}
	if group[0].Payload.Has(mtm.PayloadDDL) {
		return nil
	}
	return newGather(gatherMerged)
}

// Singly: gathering has failed.
func (s *RecoverSession) Singly() {
	s.doubt = max(gatherPause, min(2*s.doubt, gatherPauseMax))
	s.single = s.doubt
}

// apply runs one payload.
func (s *RecoverSession) apply(job RecoverJob, together *Gather) error {
	in, err := payload.Open(job.Payload, s.cfg.Spills)
	if err != nil {
		return err
	}
	defer in.Close()
	gather := together
	switch {
	case together != nil:
	case job.Payload.Has(mtm.PayloadDDL):
		gather = newGather(gatherSets)
	default:
		gather = newGather(gatherRuns)
	}
	t := s.newTxn(&Job{GID: job.GID, Payload: job.Payload}, gather)
	for {
		f, err := in.Next()
		if err == io.EOF {
			if err = nil; together == nil || together.fixed != nil { // movable rows wait for those of the next payload
				err = t.endHeld()
			}
			if err == nil {
				t.dropViews()
				return nil
			}
		} else if err == nil {
			if f.Kind == 'I' || f.Kind == 'U' || f.Kind == 'D' {
				s.Rows++
			}
			err = t.frame(f)
		}
		if err != nil {
			return err
		}
	}
}

// Learned prepares s for another try, if something was learned from err that may make it succeed.
func (s *RecoverSession) Learned(err error) bool {
	if s.mayBeRenumbered(err) {
		return true
	}
	var st *stmtError
	if !errors.As(err, &st) {
		return false
	}
	if s.tampered(st) || s.lapsed(st) || s.setFailed(err) {
		return true
	}
	if _, missing := missingRow(err); missing {
		return false
	}
	if st.rel != nil && s.learnFrom(st) {
		return true
	}
	if s.stale { // a statement prepared before the table changed?
		s.stale = false
		return s.forget() == nil
	}
	return s.waive(st, catalog.ChecksImmutable)
}

const sayRecovered = "SELECT mtm.say('" + payload.PrefixRecovered + "', '')"
