package reply

import "slices"

// stage buffers the response to one run of a statement until it is known whether the run is kept or undone. Staged messages are not yet part of the
// Buffer's output.
type stage struct {
	on bool
	// spills says what happens to a buffered response that exceeds answerLimit bytes: it goes on to the client if true, and is discarded if false.
	spills bool
	// overflow is true once the statement's response has outgrown the buffer (answerLimit bytes), so that part of it was passed on or discarded.
	overflow bool
	data     []byte
	// complete is the CommandComplete of the statement's current run. The client gets it only if the run is kept.
	complete []byte
	// asides are asynchronous messages, which follow the response whether or not the run is kept.
	asides []byte
}

// Stage diverts further output to a separate buffer, until Accept or Discard. A response that exceeds answerLimit is lost, unless spills is set:
// then it moves to the output, except for its last message.
func (b *Buffer) Stage(spills bool) { b.stage = stage{on: true, spills: spills} }

// Lost reports whether the staged response was discarded because it grew too large.
func (b *Buffer) Lost() bool { return b.stage.overflow && !b.stage.spills }

// Streamed reports whether part of the staged response has already moved to the output because it grew too large.
func (b *Buffer) Streamed() bool { return b.stage.overflow && b.stage.spills }

// Accept keeps a statement's run: it appends the response that was buffered since Stage to the client's output, and ends that buffering.
func (b *Buffer) Accept() {
	st := b.stage
	b.stage = stage{}
	b.Add(st.data)
	if st.complete != nil {
		b.AddComplete(st.complete)
	}
	b.addAside(st.asides)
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
