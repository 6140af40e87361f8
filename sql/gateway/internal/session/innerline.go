package session

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/wire"
)

// innerLine stands in for PostgreSQL while a procedure's hook waits inside a COMMIT. It turns the session's steps into orders, and the hook's
// reports into the messages with which PostgreSQL would have answered. So the session commits by the same states as ever.
type innerLine struct {
	s     *Session
	call  *procedure.Call
	outer *backend.Line

	steps     []plan.Step // that the session has added since the last answer
	awaited   bool        // an order is given, or an error has come without its ReadyForQuery
	commits   bool        // the hook was told to let its COMMIT proceed
	committed bool        // and the COMMIT of a block has completed
	// failure is the error that has ended the client's statement, and with it the transaction. Each later step gets it too.
	failure *innerError
}

type innerError struct {
	msg     []byte
	instead *mtm.Error
}

// Post is an order for a procedure's hook.
type Post struct {
	Call  *procedure.Call
	Order procedure.Order
}

func (l *innerLine) give(o procedure.Order) {
	l.awaited, l.s.cancel.signals.Post = true, &Post{l.call, o}
}

// relay passes on the steps for whose answers the session waits. It reports whether it has answered them itself.
func (l *innerLine) relay() bool {
	s := l.s
	s.pg.Release()
	s.pg.Take(nil)
	if l.awaited || s.pg.Idle() || s.waits != forReady && s.waits != forAnswers || s.cancel.inFlight > 0 {
		return false
	}
	is := func(step plan.Step) bool {
		return slices.ContainsFunc(l.steps, func(p plan.Step) bool { return p.Name == step.Name })
	}
	refused := slices.IndexFunc(s.pg.Owed(), func(e backend.Expect) bool { return e.Err != nil })
	switch {
	case l.failure != nil:
		l.answerFailure()
		return true
	case is(plan.Rollback), refused >= 0:
		l.give(procedure.Order{})
	case is(plan.End):
		l.commits, s.plan.Lingered = true, true // an error may now come after the COMMIT
		l.give(procedure.Order{Do: procedure.Commit})
	default:
		o := procedure.Order{Do: procedure.Run, Steps: []procedure.Step{}}
		for _, step := range l.steps {
			o.Steps = append(o.Steps, procedure.StepOf(step))
		}
		l.give(o)
	}
	return false
}

// absorbs keeps the error that ends the client's statement, and its ReadyForQuery, until the commit has dealt with it.
func (l *innerLine) absorbs(msg []byte, instead *mtm.Error) bool {
	switch severity := wire.Field(msg[5:], 'V'); {
	case msg[0] == 'E' && severity == "ERROR":
		cause := answers{l.s}.cause(backend.Expect{}, wire.Field(msg[5:], 'C'), instead)
		l.failure, l.awaited = &innerError{wire.SetField(bytes.Clone(msg), 'W', ""), cause}, true
		l.outer.Mode = backend.Skipping
		l.outer.AddSync(backend.Gateway) // its answer shows that the transaction has ended
		l.outer.Release()
	case msg[0] == 'Z' && l.failure != nil:
		l.outer.Ready()
		l.awaited = false
	default:
		return false
	}
	return true
}

func (l *innerLine) answerFailure() {
	s, cause := answers{l.s}, l.failure.instead
	for _, e := range s.pg.Owed() {
		if e.Err != nil {
			cause = e.Err
		}
	}
	if l.steps = nil; s.pg.Mode != backend.Skipping {
		s.failed(backend.Expect{Op: 'E', Owner: backend.Gateway}, l.failure.msg, cause)
	}
	for s.pg.Syncs() > 0 {
		_ = s.ready(wire.AppendReady(nil, byte(plan.Idle))) // it fails only if none is expected
	}
}

func (l *innerLine) reported(r procedure.Report) error {
	s, tag, status := answers{l.s}, "SELECT", plan.InBlock
	if r.Event == procedure.Committed && len(l.steps) == 1 && l.steps[0].Name == plan.End.Name {
		tag, status, r.Values = "COMMIT", plan.Idle, []*string{nil}
	} else if r.Event != procedure.Ran || len(r.Values) != len(l.steps) {
		return fmt.Errorf("unexpected report %q from a procedure's COMMIT", r.Event)
	}
	for l.steps, l.awaited = nil, false; !s.pg.Idle(); {
		var messages [][]byte
		switch op := s.pg.Owed()[0].Op; op {
		case 'S':
			messages = append(messages, wire.AppendReady(nil, byte(status)))
		case 'E':
			if value := r.Values[0]; value != nil {
				messages = append(messages, dataRow(*value))
			}
			messages, r.Values = append(messages, wire.AppendComplete(nil, tag)), r.Values[1:]
		default:
			s.pg.Pop()
		}
		for _, msg := range messages {
			if err := s.take(msg, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

func dataRow(value string) []byte {
	b, at := wire.Begin(nil, 'D')
	return wire.End(append(binary.BigEndian.AppendUint32(append(b, 0, 1), uint32(len(value))), value...), at)
}
