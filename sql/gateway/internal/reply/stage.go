package reply

import "slices"

// stage is the answer to one run of a statement, while it is not known whether that run counts. It is no part of the Buffer's output yet.
type stage struct {
	on       bool
	spills   bool // beyond answerLimit it is let go; else it is lost
	overflow bool // that has happened
	data     []byte
	complete []byte // its CommandComplete
	asides   []byte // that follow it, whether it counts or not
}

// Stage keeps what is added apart, until Accept or Discard. Beyond a limit it is lost, or with spills it is added, but for its last message.
func (b *Buffer) Stage(spills bool) { b.stage = stage{on: true, spills: spills} }

// Lost reports whether what was staged is.
func (b *Buffer) Lost() bool { return b.stage.overflow && !b.stage.spills }

// Streamed reports whether a part of what was staged has been added.
func (b *Buffer) Streamed() bool { return b.stage.overflow && b.stage.spills }

// Accept adds what was staged.
func (b *Buffer) Accept() {
	st := b.stage
	b.stage = stage{}
	b.Add(st.data)
	if st.complete != nil {
		b.AddComplete(st.complete)
	}
	b.addAside(st.asides)
}

// Discard forgets what was staged. Of an answer that the client has in part, it gets the rest of the rows.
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
