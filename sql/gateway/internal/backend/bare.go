package backend

import (
	"encoding/binary"

	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// A transaction is bare while it can write, but has no block: only then may a procedure commit. PostgreSQL would commit a bare transaction on this
// node alone at the next Sync or Query, so the Line puts a BEGIN before those, which makes a block of all that the transaction has done.

// enclose is parsed for each run, because the procedure may have replaced any prepared statement.
var enclose = plan.Once("BEGIN")

// BeginBare notes that the next message begins a bare transaction.
func (l *Line) BeginBare() { l.bare = true }

// Bare reports whether the next message would run in a bare transaction.
func (l *Line) Bare() bool { return l.bare }

// Synced reports whether PostgreSQL has answered everything, and has no implicit transaction open.
func (l *Line) Synced() bool { return l.Idle() && !l.unsynced }

// Enclose gives a bare transaction its block.
func (l *Line) Enclose() {
	if l.bare {
		l.bare = false
		l.AddStep(enclose, Exposed)
	}
}

// addAtBind appends the messages that run step without an Execute.
func (l *Line) addAtBind(step plan.Step, owner Owner) {
	l.AddClose(once, owner)
	l.Add(wire.AppendParse(nil, once, step.AtBind()), Expect{Op: 'P', Owner: owner, Name: once})
	l.Add(wire.AppendBind(nil, ownPortal, once), Expect{Op: 'B', Owner: owner, Flags: step.Flags | plan.AtBind, Note: step.Note})
	l.AddFence(owner)
}

// AddRebound appends the client's Bind e, or the start of a long one, but has it bind text. types is the end of the client's Parse message.
func (l *Line) AddRebound(text string, types []byte, position func(int) int, bind []byte, e Expect) {
	portal, rest, _ := wire.Cut(bind[5:])
	name, values, _ := wire.Cut(rest)
	l.Add(wire.AppendDescribe(nil, 'S', string(name)), Expect{Op: 'D', Owner: Exposed}) // fails if DEALLOCATE has removed the statement
	l.AddClose(once, Exposed)
	l.Add(wire.AppendTypedParse(nil, once, text, types), Expect{Op: 'P', Owner: Exposed, Position: position})

	b := binary.BigEndian.AppendUint32([]byte{'B'}, binary.BigEndian.Uint32(bind[1:])+uint32(len(once)-len(name)))
	l.Add(append(wire.CString(wire.CString(b, string(portal)), once), values...), e)
}
