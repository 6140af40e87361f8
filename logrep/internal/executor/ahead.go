package executor

import (
	"errors"

	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// Source supplies the rows of a transaction that is still running on its origin. Next never returns io.EOF, so the Source's own Job is never
// prepared. Only the Job that adopts the rows, once the payload is complete, is prepared.
type Source interface {
	// Next returns the next frame, and may block. The errors ErrPaused and ErrAdopted are signals, not failures.
	Next() (payload.Frame, error)
	// Rest is called after Next has returned ErrAdopted. It returns the job of the complete payload, and a reader of the remaining frames.
	Rest() (*Job, *payload.Reader, error)
}

// Source.Next returns these errors as signals: ErrPaused to have buffered rows applied, and ErrAdopted to have Source.Rest called.
var (
	ErrPaused  = errors.New("no rows come for now")
	ErrAdopted = errors.New("the payload is complete")
)

// frameReader returns the frames of a payload in order, and io.EOF after the last.
type frameReader interface {
	Next() (payload.Frame, error)
	Close()
}

// open returns a reader of the frames of t's job.
//
// If the job has a Source, its origin may have rolled back and released its locks long ago, so DDL can commit here at any time. Code that such DDL
// adds to a table must not run with rights chosen from an older definition. So each table is locked first, and its definition is read afterwards.
func (t *applyTxn) open() (frameReader, error) {
	if t.job.Source == nil {
		return payload.Open(t.job.Payload, t.cfg.Spills)
	}
	t.state = catalog.NewState()
	return &aheadFrames{txn: t, source: t.job.Source, locked: map[string]bool{}}, nil
}

// aheadFrames reads frames from a Source while the transaction still runs on its origin, and then the rest of the complete payload.
type aheadFrames struct {
	txn    *applyTxn
	source Source
	locked map[string]bool // locked has the quoted names of the tables that are locked so far.
	rest   *payload.Reader // rest reads the remaining frames. It is nil until the complete payload's job takes over.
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
