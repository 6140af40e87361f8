package gateway

import (
	"context"
	"encoding/binary"

	"mtm"
	"mtm/sql/statement"
)

// functionCall is the fast-path interface: large objects use it. It may write, so it runs in a block.
func (s *session) functionCall(ctx context.Context, size int) error {
	if ok, err := s.leaveBatch(ctx, size); err != nil || !ok {
		return err
	}
	if err := s.settle(ctx); err != nil {
		return err
	}
	s.out.newUnit()
	tx := s.status()
	e := s.untold(nil)
	if err := s.cr.Fill(min(size, 9)); err != nil {
		return err
	}
	if e == nil && tx != 'E' {
		if size >= 9 && writesLargeObject[binary.BigEndian.Uint32(s.cr.Peek()[5:])] {
			e = &mtm.Error{Code: mtm.CodeNotSupported, Msg: statement.LargeObjects, Hint: "Use a column of type bytea."}
		} else {
			e = s.admit(ctx, true)
		}
	}
	if e != nil {
		if err := s.cr.Discard(size); err != nil {
			return err
		}
		return s.refuse(e)
	}
	wrap := tx == 'I'
	if wrap {
		s.out.hold(true)
		s.injectBegin()
	}
	s.resetStep(wrap)
	s.mu.Lock()
	s.tx.block.ran, s.tx.block.reach.may = true, true
	s.queue.push(expect{op: 'F', quiet: wrap})
	s.mu.Unlock()
	if err := s.relay(size); err != nil {
		return err
	}
	if err := s.send(); err != nil || !wrap {
		return err
	}
	if err := s.waitReady(); err != nil {
		return err
	}
	_, err := s.conclude(ctx, &unit{stmts: []*statement.Statement{nil}}, s.takeStep(), false, now(), s.srv.conf.RetryAutocommit+1)
	return err
}

// writesLargeObject has the functions of libpq's interface that write, by their fixed OIDs: lowrite, lo_creat, lo_create, lo_unlink,
// lo_truncate, lo_truncate64, lo_from_bytea, lo_put.
var writesLargeObject = map[uint32]bool{
	955: true, 957: true, 715: true, 964: true, 1004: true, 3172: true, 3457: true, 3460: true,
}
