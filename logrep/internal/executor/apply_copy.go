package executor

import (
	"encoding/binary"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"
)

// copyFrom is how many INSERTs into one table are worth a COPY.
const copyFrom = 50

// insertAll sends INSERTs of one table: by COPY, as a set, or one by one. given is nil, or has each row's generated values.
func (t *applyTxn) insertAll(rel *applyRel, bodies [][]byte, given []string) error {
	switch {
	case len(bodies) >= copyFrom && rel.byCopy() && !t.guarded(rel):
		return t.copyRows(rel, bodies)
	case len(bodies) >= setFrom && t.insertsSet(rel, bodies):
		return t.insertSet(rel, bodies, given)
	}
	for i, body := range bodies {
		row, err := t.parseRow(rel, body)
		if err != nil {
			return err
		}
		var values string
		if given != nil {
			values = given[i]
		}
		if err := t.insertRow(rel, rel.store(row), values); err != nil {
			return err
		}
	}
	return nil
}

// copyRows loads rows of rel by COPY.
func (t *applyTxn) copyRows(rel *applyRel, bodies [][]byte) error {
	size := messageHeader
	for _, body := range bodies {
		size += len(body)
	}
	buf := slices.Grow(t.gather.copyData[:0], size)[:messageHeader]
	for _, body := range bodies {
		row, err := t.parseRow(rel, body)
		if err != nil {
			return err
		}
		if buf, err = appendCopyRow(buf, rel.store(row)); err != nil {
			return err
		}
	}
	t.gather.copyData = buf
	return t.sendCopy(rel, buf)
}

// sendCopy queues a whole COPY. msg has room for a header, and then the rows in text format. It needs no round trip: in the extended
// protocol PostgreSQL skips the rows if it refuses the COPY, or if an earlier statement has failed.
func (s *Session) sendCopy(rel *applyRel, msg []byte) error {
	s.queue(s.statement(rel.copySQL()), nil, sentStmt{rel: rel})
	if s.bytes += len(msg); len(msg) < batchBytes {
		s.fe.Send(&pgproto3.CopyData{Data: msg[messageHeader:]})
	} else {
		msg[0] = 'd'
		binary.BigEndian.PutUint32(msg[1:], uint32(len(msg)-1))
		if err := s.wire.sending(func() error { return s.fe.SendUnbufferedEncodedCopyData(msg) }); err != nil {
			return &BrokenError{err}
		}
	}
	s.fe.Send(&pgproto3.CopyDone{})
	return s.pace()
}
