package executor

import (
	"errors"

	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// Source gives the rows of a transaction that still runs on its origin. It never returns io.EOF, so its Job is never prepared: only the
// one that takes over is.
type Source interface {
	// Next may block. Its errors ErrPaused and ErrAdopted end nothing.
	Next() (payload.Frame, error)
	// Rest is called after ErrAdopted. It gives the job of the complete payload, and the frames that are left.
	Rest() (*Job, *payload.Reader, error)
}

// What a Source tells besides frames.
var (
	ErrPaused  = errors.New("no rows come for now")
	ErrAdopted = errors.New("the payload is complete")
)

// frameReader gives the frames of a payload, and io.EOF after the last.
type frameReader interface {
	Next() (payload.Frame, error)
	Close()
}

// open gives the frames of t's job.
//
// The origin of a Source may have rolled back and released its locks long ago, so DDL can commit here at any time. Rows must not run
// what it brings with the rights that older facts allow. So each table is locked first, and its facts are read afterwards.
func (t *applyTxn) open() (frameReader, error) {
	if t.job.Source == nil {
		return payload.Open(t.job.Payload, t.cfg.Spills)
	}
	t.state = catalog.NewState()
	return &aheadFrames{txn: t, source: t.job.Source, locked: map[string]bool{}}, nil
}

// aheadFrames reads a Source, and then the rest of its payload.
type aheadFrames struct {
	txn    *applyTxn
	source Source
	locked map[string]bool // tables, by quoted name
	rest   *payload.Reader // nil until the job is adopted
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

// catchUp runs all that was held back.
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

// lock takes the lock that changes of a relation need.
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
