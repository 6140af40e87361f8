package executor

import (
	"context"
	"errors"
	"fmt"
	"io"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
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

// RecoverGroup commits all of group, which may be empty, in one transaction with the position at.
func (s *RecoverSession) RecoverGroup(ctx context.Context, group []RecoverJob, together *Gather, at uint64) error {
	// The position comes last: what a user prepared is prepared on the way, and must not carry it.
	err := s.run(ctx, group, together, fmt.Sprintf("INSERT INTO mtm.recovered (at) VALUES (%d) ON CONFLICT (id) DO UPDATE SET at = excluded.at", at),
		stampCommit, "COMMIT")
	if err != nil {
		return err
	}
	return s.Committed(ctx, group)
}

// PrepareGroup prepares all of group as one transaction of that name. Committed must follow its commit.
func (s *RecoverSession) PrepareGroup(ctx context.Context, group []RecoverJob, together *Gather, name string) error {
	return s.run(ctx, group, together, "PREPARE TRANSACTION "+mtm.QuoteLiteral(name))
}

// run applies group in a transaction, which the statements ending end.
func (s *RecoverSession) run(ctx context.Context, group []RecoverJob, together *Gather, ending ...string) error {
	for _, job := range group {
		if err := s.redo(ctx, job); err != nil {
			return &BrokenError{err}
		}
	}
	if s.crowded() {
		if err := s.forget(); err != nil {
			return err
		}
	}
	s.stale, s.Rows = false, 0
	s.code.Store(nil)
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
	for _, sql := range ending {
		s.sendOnce(sql, sentStmt{})
	}
	if err := s.drainToReady(); err != nil {
		return err
	}
	s.settled()
	s.waived.nextTransaction()
	return s.Cleanse()
}

// Committed does what must follow the commit of group.
func (s *RecoverSession) Committed(ctx context.Context, group []RecoverJob) error {
	if len(group) == 0 {
		return nil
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
	if len(group) > 0 && group[0].Payload.Has(mtm.PayloadDDL) {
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
			if err = t.endWaiting(); err == nil && (together == nil || together.fixed != nil) { // movable rows wait for those of the next payload
				err = t.endHeld()
			}
			if err == nil {
				err = t.recheck()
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
	return s.waive(st, nodestate.ChecksImmutable)
}

const sayRecovered = "SELECT mtm.say('" + payload.PrefixRecovered + "', '')"

// Database is the one that s is in.
func (s *RecoverSession) Database() mtm.DatabaseID { return s.cfg.Database }
