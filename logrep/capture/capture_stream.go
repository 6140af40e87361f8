package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/rowkeys"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// captureStream is the state of one replication stream. Only its reader touches it, but for log and keys.
type captureStream struct {
	*Capture
	conn    *pgconn.PgConn
	parser  pgoutput.Parser
	rels    map[uint32]*relation
	txn     *capturedTxn            // between begin and end, not streamed
	streams map[uint32]*capturedTxn // streamed, by top-level xid
	chunk   *capturedTxn            // between StreamStart and StreamStop
	at      decoding                // which transaction a failure now would be due to
	sent    mtm.LSN                 // what the last keepalive said
	serial  uint64                  // of the last relation message
	auditor audit.Auditor
	saidKey []byte // see unseal
	types   fragileTypes

	position mtm.LSN // of the WAL record from which the last message was decoded

	skipsApplied bool // PostgreSQL leaves out what has a replication origin

	unread chan unreadTxn // for readKeys
	keysMu sync.Mutex     // before logMu
	keys   *rowkeys.Finder

	logMu       sync.Mutex // flush uses log too
	log         *wal.Reader
	definitions *rowkeys.Definitions
	intactAt    mtm.LSN // where the WAL ended when the publication was found intact; 0 once log has passed that
	looks       uint64  // see catalog.Naming.Enter
}

// drop throws away what was not complete when the stream broke: it comes again, from its start.
func (s *captureStream) drop() {
	err := s.txn.abort()
	for _, t := range s.streams {
		err = errors.Join(err, t.abort())
	}
	if err != nil {
		s.cfg.Log.Warn("could not remove a spill file", logkey.Err, err)
	}
}

// read takes messages until the stream breaks.
func (s *captureStream) read(ctx context.Context) error {
	for {
		if err := s.rested(ctx); err != nil {
			return err
		}
		s.receiving.Store(true)
		msg, err := s.conn.ReceiveMessage(context.Background())
		s.receiving.Store(false)
		if err != nil {
			return err
		}
		s.heard.Add(1)
		switch msg := msg.(type) {
		case *pgproto3.CopyData:
			err = s.copyData(ctx, msg.Data)
			s.batch.follow(s)
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(msg)
		case *pgproto3.NoticeResponse: // from 18 on a missing publication is a warning, and the changes are left out
			if warning := pgconn.ErrorResponseToPgError((*pgproto3.ErrorResponse)(msg)); missesPublication(warning) {
				err = warning
			}
		case *pgproto3.CopyDone:
			err = errStreamEnded
		}
		if err != nil {
			return err
		}
	}
}

// copyData takes one message of the streaming replication protocol (PostgreSQL manual, 55.4).
func (s *captureStream) copyData(ctx context.Context, b []byte) error {
	switch {
	case len(b) == 0:
	case b[0] == pglogrepl.XLogDataByteID:
		data, err := pglogrepl.ParseXLogData(b[1:])
		if err != nil {
			return fmt.Errorf("replication stream: %w: %w", pgoutput.ErrMalformed, err)
		}
		s.moved.Add(1)
		s.position = mtm.LSN(data.WALStart)
		if err := s.message(ctx, data.WALData); err != nil {
			return err
		}
		return s.followLog(ctx, s.position, false)
	case b[0] == pglogrepl.PrimaryKeepaliveMessageByteID:
		keepalive, err := pglogrepl.ParsePrimaryKeepaliveMessage(b[1:])
		if err != nil {
			return fmt.Errorf("replication stream: %w: %w", pgoutput.ErrMalformed, err)
		}
		if err := s.followLog(ctx, mtm.LSN(keepalive.ServerWALEnd), keepalive.ReplyRequested || s.overdue()); err != nil {
			return err
		}
		s.keepalive(mtm.LSN(keepalive.ServerWALEnd), keepalive.ReplyRequested)
		return nil
	}
	return fmt.Errorf("replication stream: %w", pgoutput.ErrMalformed)
}

// keepalive: all WAL up to end has been decoded. Inside a transaction that says nothing yet.
func (s *captureStream) keepalive(end mtm.LSN, wantReply bool) {
	if end != s.sent {
		s.sent = end
		s.moved.Add(1)
	}
	if s.txn == nil && s.chunk == nil {
		s.mu.Lock()
		s.idle = max(s.idle, end)
		s.mu.Unlock()
	}
	for _, t := range s.streams {
		t.ahead.settle()
	}
	if wantReply {
		s.mu.Lock()
		s.asked = true
		s.mu.Unlock()
		s.wake()
	}
}

// message routes one pgoutput message. Changes stay as they are; only what frames them is decoded.
func (s *captureStream) message(ctx context.Context, b []byte) error {
	kind, subxid, body, err := pgoutput.Peek(b, s.chunk != nil)
	if err != nil {
		return err
	}
	if s.chunk != nil && (kind == 'I' || kind == 'U' || kind == 'D' || kind == 'T') {
		s.chunk.subxacts.change(subxid)
		s.chunk.messages.change(subxid)
	}
	switch kind {
	case 'I', 'U', 'D':
		return s.row(ctx, subxid, kind, body)
	}
	m, err := s.parser.Parse(kind, body)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case pgoutput.Relation:
		return s.relation(ctx, subxid, body, m)
	case pgoutput.Type: // it is not sent: names find everything on the other side
		s.types.describe(m)
		return nil
	case *pgoutput.Truncate:
		return s.truncate(subxid, body, m)
	case *pgoutput.Logical:
		if t := s.current(); t != nil && m.Transactional {
			return s.logical(t, subxid, m)
		}
		return nil
	case pgoutput.Origin:
		if t := s.current(); t != nil {
			t.origin = t.origin || ownOrigin(&s.cfg, m.Name)
			t.imported = true
			t.out.Follow(nil)
			if t.origin && s.chunk != nil { // nobody wants its content
				err, t.out = t.abort(), nil
			}
			s.echoing.Store(t.origin)
		}
		return err
	}
	if err := s.boundary(ctx, m); err != nil {
		return err
	}
	if s.current() == nil {
		s.at = decoding{}
	}
	s.inXID.Store(s.at.xid)
	s.echoing.Store(s.at.txn != nil && s.at.txn.origin)
	return nil
}

// boundary handles the messages that begin and end transactions and chunks.
func (s *captureStream) boundary(ctx context.Context, m pgoutput.Message) error {
	s.observe(m)
	switch m := m.(type) {
	case pgoutput.Begin:
		s.txn = newCapturedTxn(nil)
		s.at = decoding{xid: m.XID, end: mtm.LSN(m.FinalLSN) + 1, txn: s.txn}
	case pgoutput.Commit:
		return s.committed(s.takeTxn(), mtm.LSN(m.EndLSN))
	case pgoutput.BeginPrepare:
		s.txn = newCapturedTxn(s.writerFor(m.GID))
		s.at = decoding{xid: m.XID, gid: m.GID, end: mtm.LSN(m.EndLSN), txn: s.txn}
	case pgoutput.Prepare:
		return s.prepared(ctx, s.takeTxn(), m)
	case pgoutput.CommitPrepared:
		return s.forgetUser(m.GID)
	case pgoutput.RollbackPrepared:
		return s.forgetUser(m.GID)
	case pgoutput.StreamStart:
		if s.streams[m.XID] == nil {
			s.streams[m.XID] = newCapturedTxn(s.newWriter())
			s.streams[m.XID].subxacts = subxacts{top: m.XID, open: map[uint32]bool{}}
			s.streams[m.XID].ahead.capture = s.Capture
			s.streams[m.XID].out.Follow(s.streams[m.XID].ahead.follow)
		}
		s.chunk = s.streams[m.XID]
		s.at = decoding{xid: m.XID, txn: s.chunk}
	case pgoutput.StreamStop:
		t := s.chunk
		s.chunk = nil
		return s.heldOpen(ctx, t)
	case pgoutput.StreamAbort:
		return s.streamAbort(m)
	case pgoutput.StreamCommit:
		t := s.takeStream(m.XID)
		if t != nil {
			t.messages = streamedMessages{} // they stay on this node
		}
		if err := s.dropAborted(ctx, t, mtm.LSN(m.LSN)); err != nil {
			return err
		}
		if t != nil && t.out == nil {
			return s.committed(t, mtm.LSN(m.EndLSN))
		}
		return errors.Join(t.abort(), s.committed(t, mtm.LSN(m.EndLSN)))
	case pgoutput.StreamPrepare:
		t := s.takeStream(m.XID)
		if t != nil {
			s.at = decoding{xid: m.XID, gid: m.GID, end: mtm.LSN(m.EndLSN), txn: t}
		}
		if err := s.dropAborted(ctx, t, mtm.LSN(m.PrepareLSN)); err != nil {
			return err
		}
		return s.prepared(ctx, t, pgoutput.Prepare(m))
	}
	return nil
}

func (s *captureStream) current() *capturedTxn {
	if s.chunk != nil {
		return s.chunk
	}
	return s.txn
}

func (s *captureStream) takeTxn() *capturedTxn {
	t := s.txn
	s.txn = nil
	return t
}

// takeStream ends a streamed transaction. What it said of relations now holds for all, unless something newer was said:
// PostgreSQL does not repeat it.
func (s *captureStream) takeStream(xid uint32) *capturedTxn {
	t := s.streams[xid]
	delete(s.streams, xid)
	if t != nil {
		for id, rel := range t.rels {
			if known := s.rels[id]; known == nil || known.serial < rel.serial {
				s.rels[id] = rel
			}
		}
	}
	return t
}

// writerFor is nil for what another node prepared, or somebody who went past the gateway: nobody wants its content.
func (s *captureStream) writerFor(gid string) *payload.Writer {
	g, ours := parsePreparedName(gid)
	if !ours || g.Origin != s.cfg.Node {
		return nil
	}
	return s.newWriter()
}

func (s *captureStream) newWriter() *payload.Writer {
	return payload.NewWriter(s.cfg.Spills, s.cfg.InlineMax)
}

func (s *captureStream) streamAbort(m pgoutput.StreamAbort) error {
	t := s.streams[m.XID]
	if t == nil {
		return nil
	}
	if m.XID != m.SubXID {
		t.rollbackTo(m.SubXID)
		return nil
	}
	delete(s.streams, m.XID)
	return t.abort()
}

// relation remembers a relation message: for the chunk's transaction, which may have altered the table, or for all.
func (s *captureStream) relation(ctx context.Context, subxid uint32, body []byte, m pgoutput.Relation) error {
	name := m.Schema + "." + m.Name
	s.serial++
	rel := &relation{body: slices.Clone(body), name: name, replicated: !isOwn(name), naming: namingColumnsOf(m), serial: s.serial, subxid: subxid}
	rel.columns = m.Columns
	if rel.replicated {
		local, err := isLocal(ctx, s.lists, m.ID)
		if err != nil {
			return err
		}
		rel.replicated = !local
	}
	if name == tableSaid || name == tablePrepared {
		rel.own = &m
	}
	if s.chunk != nil {
		s.chunk.rels[m.ID] = rel
	} else {
		s.rels[m.ID] = rel
	}
	return nil
}

func (s *captureStream) find(t *capturedTxn, id uint32) *relation {
	if rel := t.rels[id]; rel != nil {
		return rel
	}
	return s.rels[id]
}

func (s *captureStream) row(ctx context.Context, subxid uint32, kind byte, body []byte) error {
	id, ok := pgoutput.RelationID(body)
	t := s.current()
	if !ok || t == nil {
		return pgoutput.ErrMalformed
	}
	t.rows++
	rel := s.find(t, id)
	if rel == nil {
		return fmt.Errorf("change of unknown relation %d: %w", id, pgoutput.ErrMalformed)
	}
	if rel.name == localList && kind == 'I' && !t.origin {
		m, err := s.parser.Parse(kind, body)
		if err != nil {
			return err
		}
		return t.becomesLocal(subxid, m.(*pgoutput.Insert).New)
	}
	if rel.own != nil {
		return s.ownRow(ctx, t, subxid, kind, body, rel.own)
	}
	if !rel.replicated {
		return nil
	}
	if err := t.names.add(&s.parser, rel.naming, kind, body); err != nil {
		return err
	}
	if err := s.checkRow(ctx, t, subxid, rel, kind, body); err != nil {
		return err
	}
	if kind == 'U' && t.out != nil && len(t.updates) < maxUpdates {
		t.updates = append(t.updates, s.position)
	}
	return t.change(subxid, kind, body, rel)
}

// truncate keeps the replicated relations of a truncate.
func (s *captureStream) truncate(subxid uint32, body []byte, m *pgoutput.Truncate) error {
	t := s.current()
	if t == nil {
		return pgoutput.ErrMalformed
	}
	var rels []*relation
	var ids []uint32
	for _, id := range m.Relations {
		rel := s.find(t, id)
		if rel == nil {
			return fmt.Errorf("truncate of unknown relation %d: %w", id, pgoutput.ErrMalformed)
		}
		if rel.replicated {
			rels, ids = append(rels, rel), append(ids, id)
		}
	}
	if len(rels) == 0 {
		return nil
	}
	m.Relations = ids
	return t.change(subxid, 'T', pgoutput.Append(nil, m, false, 0)[1:], rels...)
}
