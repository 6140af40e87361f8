package capture

import (
	"cmp"
	"context"
	"errors"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// This file is about transactions that users prepare (PREPARE TRANSACTION 'x') and end from any session of any node.
//
// Such a transaction is prepared in PostgreSQL as GID.UserName of the transaction that announces it: an ordinary one, which
// inserts the user's name into mtm.prepared, and whose payload holds the user's changes before its message "mtm.prepare".
// A member that applies it prepares first the user's transaction, then the announcement, and votes for both. So when the
// announcement is committed the user's transaction is prepared on every member, and it is known by the user's name.
//
// It ends by another ordinary transaction, the order: it notes in mtm.prepared whether to commit. Two orders for the same
// transaction meet at that row, like any two updates. Whoever has committed the order carries it out in its own
// PostgreSQL before it calls the order finished, and then deletes the row. So what depends on the order finds it carried out.
//
// All that must be remembered is in mtm.prepared, and changes with the transactions themselves:
//
//   - a user's transaction whose row is not there, and whose announcement is not prepared, belongs to one that failed;
//   - a row with an order means that the transaction has yet to be ended here.
//
// The coordinator knows nothing of this: a user's transaction is not in doubt, blocks no switch and no number.

// userPrepared keeps what a user prepared here until its announcement comes, which is a moment later, or its rollback.
func (s *captureStream) userPrepared(ctx context.Context, t *capturedTxn, gid mtm.GID, xid uint32, lsn mtm.LSN) error {
	if gid.Origin != s.cfg.Node || t.origin || t.out == nil {
		return t.abort()
	}
	s.mu.Lock()
	again := lsn <= s.delivered // which it does not move: if it is never announced, nobody will acknowledge it
	s.mu.Unlock()
	if again {
		return t.abort()
	}
	if err := errors.Join(s.user[gid].abort(), t.sendDDL()); err != nil {
		return err
	}
	if s.cfg.Catalog.IsAnnouncing(gid) {
		for other := range s.user { // a rollback that is replicated, for PostgreSQL 16 and later, is not told
			if !s.cfg.Catalog.IsAnnouncing(other) {
				if err := s.forgetUser(other.UserName()); err != nil {
					return err
				}
			}
		}
		t.changes[0]++ // it goes to the other nodes with its locks, even if it has changed nothing
		if err := s.addUndecoded(ctx, t, gid, xid, lsn); err != nil && !errors.As(err, &t.refusal) {
			return errors.Join(err, t.abort())
		}
		s.user[gid] = t
		return nil
	}
	// A session of an earlier life prepared it, and will not announce it.
	if err := s.mayPass(ctx, lsn); err != nil {
		return errors.Join(err, t.abort())
	}
	s.cfg.Catalog.Announces(gid)
	s.mu.Lock()
	s.delivered = max(s.delivered, lsn)
	s.mu.Unlock()
	s.sink.Captured(gid, lsn, mtm.Payload{Flags: mtm.PayloadEmpty})
	return t.abort()
}

// announcement is what t.announce takes, in that sub-transaction, about the transaction that a user prepared as gid.
type announcement struct {
	subxid uint32
	gid    string
	body   []byte
}

// preparedRow takes a row of mtm.prepared that a session here has inserted or updated.
func (t *capturedTxn) preparedRow(subxid uint32, inserted bool, row map[string]pgoutput.Value) error {
	text := func(column string) string { return string(row[column].Data) }
	m := &pgoutput.Logical{Transactional: true}
	var err error
	if inserted {
		m.Prefix = payload.PrefixUserPrepare
		m.Content, err = anybytes.Marshal(payload.UserPrepareMessage{V: 1, GID: text("gid"), Name: text("name"), Owner: text("owner"), Prepared: text("prepared")})
		t.announced = append(t.announced, announcement{subxid, text("gid"), logicalBody(m)})
		return err
	}
	if row["commits"].Kind != pgoutput.Text {
		return nil
	}
	if err := t.sendDDL(); err != nil {
		return err
	}
	frame, err := orderFrame(mtm.Order{Of: text("gid"), Commit: text("commits") == "t"})
	if err != nil {
		return err
	}
	t.orders[subxid]++
	t.changes[subxid]++
	t.late = t.late || t.told
	if defines := t.flags&(mtm.PayloadDDL|mtm.PayloadUsersRows) == mtm.PayloadDDL; defines {
		t.flags |= mtm.PayloadBound
	} else {
		t.flags |= orderFlags
	}
	if t.table == "" {
		t.table = tablePrepared
	}
	if t.out == nil {
		return nil
	}
	return t.out.Frame(subxid, 'M', frame)
}

// The refusals of what concerns users' prepared transactions.
var (
	errHeldOrder = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "cannot end a prepared transaction in a transaction that has used temporary objects, NOTIFY or WITH HOLD",
		Hint: "Use COMMIT PREPARED or ROLLBACK PREPARED by itself.",
	}
	errPreparedOrder = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "cannot PREPARE a transaction that has ended a prepared transaction",
		Hint: "Use COMMIT PREPARED or ROLLBACK PREPARED by itself.",
	}
	errForeignAnnouncement = &mtm.Error{
		Code: "55000", Msg: "this transaction announces a prepared transaction that is not its own",
		Hint: "mtm.announce_prepared() is for the gateway. Use PREPARE TRANSACTION.",
	}
	errLostUser = &mtm.Error{
		Code: "40001", Msg: "the prepared transaction was not decoded from the write-ahead log", Hint: "Retry the transaction.",
	}
)

// withUser is the announcement t with the user's changes before it, or t if it announces nothing. An *mtm.Error refuses it.
func (s *captureStream) withUser(gid mtm.GID, t *capturedTxn) (*capturedTxn, error) {
	if len(t.orders) > 0 {
		s.cfg.Catalog.Announces(gid)
	}
	user := s.user[gid]
	if len(t.announced) == 0 {
		return t, nil
	}
	delete(s.user, gid)
	switch {
	case len(t.announced) > 1 || t.announced[0].gid != gid.UserName():
		return t, cmp.Or[error](user.abort(), errForeignAnnouncement)
	case user == nil:
		return t, errLostUser
	case user.refusal != nil:
		return t, cmp.Or[error](user.abort(), user.refusal)
	case len(user.orders) > 0 || len(user.announced) > 0:
		return t, cmp.Or[error](user.abort(), errPreparedOrder)
	}
	if user.flags&mtm.PayloadDDL == 0 {
		user.flags |= mtm.PayloadUsersRows
	}
	user.flags |= t.flags | mtm.PayloadDDL | mtm.PayloadBound
	return user, errors.Join(user.out.Frame(0, 'M', t.announced[0].body), t.abort())
}

// forgetUser: what a user prepared here is over.
func (s *captureStream) forgetUser(name string) error {
	gid, ok := mtm.ParseUserName(name)
	if !ok {
		return nil
	}
	t := s.user[gid]
	delete(s.user, gid)
	return t.abort()
}
