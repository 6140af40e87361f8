package reply

import "slices"

// stage buffers the response to a statement such as SELECT FOR UPDATE, which the gateway undoes and repeats if it has locked a row that another node
// has locked. The messages join the client's output only if that execution is kept.
type stage struct {
	on bool
	// spills says what happens if the response to a statement that may be undone outgrows its buffer (answerLimit bytes). If true, it streams to the
	// client, and the statement can no longer be repeated. If false, it is discarded, and the client gets the response of a later execution.
	spills bool
	// overflow is true once the statement's response has outgrown the buffer (answerLimit bytes), so that part of it was passed on or discarded.
	overflow bool
	data     []byte
	// complete is the statement's CommandComplete. The client does not get it if the gateway undoes the statement, as after a conflict with another
	// node's row lock.
	complete []byte
	// asides are the asynchronous messages, such as notifications, that arrived during the statement. The client gets them afterwards, even if the
	// gateway undoes the statement and drops its response.
	asides []byte
}

// Stage diverts further output to a separate buffer, until Accept or Discard, for a statement that the gateway may undo and repeat. A response that
// exceeds answerLimit is lost, unless spills is set: then it goes on to the client, except for its CommandComplete, since the statement may yet fail.
func (b *Buffer) Stage(spills bool) { b.stage = stage{on: true, spills: spills} }

// Lost reports whether the response to a statement that may be undone and repeated outgrew its buffer (see Stage) and was discarded. The statement
// must then run again for the client to get its rows.
func (b *Buffer) Lost() bool { return b.stage.overflow && !b.stage.spills }

// Streamed reports whether the response to a statement that may be undone and repeated outgrew its buffer (see Stage), and is partly on its way to
// the client. The statement can then no longer be repeated.
func (b *Buffer) Streamed() bool { return b.stage.overflow && b.stage.spills }

// Accept appends the response that was buffered since Stage to the client's output, and ends that buffering. It is called once the gateway knows that
// it will not undo and repeat the statement.
func (b *Buffer) Accept() {
	st := b.stage
	b.stage = stage{}
	b.Add(st.data)
	if st.complete != nil {
		b.AddComplete(st.complete)
	}
	b.AddAhead(st.asides)
}

// Discard ends staging, and drops the staged response. If part of it was already streamed, the client still gets the remaining rows, but no
// CommandComplete.
func (b *Buffer) Discard() {
	if b.stage.complete = nil; !b.Streamed() {
		b.stage.data = nil
	}
	b.Accept()
}

func (b *Buffer) addStaged(msg []byte) {
	st := &b.stage
	if len(st.data)+len(msg) > answerLimit {
		if st.spills {
			b.add(st.data)
		}
		st.data, st.overflow = st.data[:0], true
	}
	if !b.Lost() {
		st.data = append(st.data, msg...)
	}
}

func (b *Buffer) completeStaged(msg []byte) {
	if !b.Lost() {
		b.stage.complete = slices.Clone(msg)
	}
}
