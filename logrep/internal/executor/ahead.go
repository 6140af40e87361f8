package executor

import (
	"errors"

	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// Source supplies the rows of a transaction that is still running on another node, so that they can be applied in advance. When rows run out, it
// waits and never returns io.EOF, so that nothing is prepared before that node asks for it at COMMIT.
type Source interface {
	// Next returns the next message of the still running remote transaction, and may block. Two errors are signals, not failures: ErrPaused means
	// that no rows are arriving for now, and ErrAdopted that the transaction is complete and is to be prepared.
	Next() (payload.Frame, error)
	// Rest is called once the remote transaction is complete and is to be prepared (Next has returned ErrAdopted). It returns the job that prepares
	// the transaction, and a reader of the messages that are not applied yet.
	Rest() (*Job, *payload.Reader, error)
}

// Source.Next returns these errors, which are not failures, while a remote transaction is applied before its commit. ErrPaused means that no rows are
// arriving, so those collected in memory should be written. ErrAdopted means that the transaction has reached COMMIT, its node has asked to prepare
// it, and Source.Rest has its remaining rows.
var (
	ErrPaused  = errors.New("no rows come for now")
	ErrAdopted = errors.New("the payload is complete")
)

// frameReader returns the frames of a payload in order, and io.EOF after the last.
type frameReader interface {
	Next() (payload.Frame, error)
	Close()
}

// open returns a reader of the messages (frames) that make up the remote transaction's changes.
//
// If the transaction is still running on its own node (job.Source is set), its locks there may be gone at any time, so DDL can commit here. The role
// that writes a table is chosen by who owns its functions, and a newly added function must not run as a role chosen earlier. So each table is locked
// before its definition is read.
func (t *applyTxn) open() (frameReader, error) {
	if t.job.Source == nil {
		return payload.Open(t.job.Payload, t.cfg.Spills)
	}
	t.state = nodestate.NewState()
	return &aheadFrames{txn: t, source: t.job.Source, locked: map[string]bool{}}, nil
}

// aheadFrames reads a remote transaction's messages as they arrive while it still runs on its own node, and the rest once it is complete.
type aheadFrames struct {
	txn    *applyTxn
	source Source
	locked map[string]bool // locked has the quoted names of the tables already locked against DDL for this transaction.
	// rest reads the messages that were not applied in advance. It is nil until the transaction reaches COMMIT on its own node.
	rest *payload.Reader
}

// Next implements frameReader.
func (in *aheadFrames) Next() (payload.Frame, error) {
	for in.rest == nil {
		f, err := in.source.Next()
		switch {
		case err == nil && f.Kind == 'R':
			return f, in.lock(f.Body)
		case err == nil:
			return f, nil
		case errors.Is(err, ErrPaused):
			err = in.catchUp()
		case errors.Is(err, ErrAdopted):
			err = in.takeOver()
		}
		if err != nil {
			return payload.Frame{}, err
		}
	}
	return in.rest.Next()
}

// catchUp sends all buffered row changes to PostgreSQL, and waits for their results.
func (in *aheadFrames) catchUp() error {
	if err := in.txn.endHeld(); err != nil {
		return err
	}
	return in.txn.drain()
}

func (in *aheadFrames) takeOver() error {
	job, rest, err := in.source.Rest()
	if err == nil {
		job.code.Store(in.txn.job.code.Load())
		in.txn.job, in.rest = job, rest
	}
	return err
}

// lock takes a ROW EXCLUSIVE lock, once, on the table that a Relation message describes.
func (in *aheadFrames) lock(relation []byte) error {
	m, err := new(pgoutput.Parser).Parse('R', relation)
	rel, is := m.(pgoutput.Relation)
	if err != nil || !is {
		return errors.Join(pgoutput.ErrMalformed, err)
	}
	name := postgres.QuoteIdent(rel.Schema, rel.Name)
	if in.locked[name] {
		return nil
	}
	in.locked[name] = true
	if err := in.txn.endHeld(); err != nil {
		return err
	}
	in.txn.sendOnce("LOCK TABLE ONLY "+name+" IN ROW EXCLUSIVE MODE", sentStmt{})
	return in.txn.drain()
}

// Close implements frameReader.
func (in *aheadFrames) Close() {
	if in.rest != nil {
		in.rest.Close()
	}
}
