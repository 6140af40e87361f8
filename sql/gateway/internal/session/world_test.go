package session

import (
	"context"
	"fmt"
	"strings"
	"time"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// world is a session with a driver, a PostgreSQL and a node that act only when they are told to. It is the session's Env.
type world struct {
	*Session
	pg    *postgres
	now   time.Time
	cache *statement.Cache
	known *catalog.Snapshot
	lines []string // what has happened

	call     Call // that has not returned
	cancels  int  // that are not sent
	seq      uint64
	permits  int // that are not answered
	loses    int // so many of the next commits do
	denials  int // so many of the next runs of locking statements do not count
	readies  int // ReadyForQuery messages that the client has got
	heldOpen mtm.GID
}

func newWorld() *world {
	w := &world{now: time.Unix(1e9, 0), cache: statement.NewCache(1 << 16), known: catalog.Empty()}
	w.pg = newPostgres(func(format string, args ...string) {
		w.note("pg", strings.Replace(format, "%s", strings.Join(args, ""), 1))
	})
	w.Session = New(Config{Env: w, Features: []plan.Feature{ddl.Feature{}, feature.Hide{}, locker{w: w}}, Retries: 2, Turns: Turns{Taker: func() turns.Taker { return loneTaker{} }}})
	return w
}

// loneTaker admits every transaction at once.
type loneTaker struct{}

func (loneTaker) Enter(turns.Request, turns.Needer) (turns.Verdict, <-chan struct{}) {
	return turns.Verdict{Standing: turns.Alone}, nil
}

func (loneTaker) Standing(uint32) turns.Standing { return turns.Alone }
func (loneTaker) Rests(uint32) turns.Standing    { return turns.Alone }
func (loneTaker) Queued() bool                   { return false }
func (loneTaker) Leave(uint32, mtm.GID)          {}
func (loneTaker) Commits(uint32)                 {}
func (loneTaker) Keyed(uint32, turns.Keys)       {}
func (loneTaker) Pauses(uint32)                  {}
func (loneTaker) Met()                           {}

func (w *world) Now() time.Time                                   { return w.now }
func (w *world) Node() plan.Node                                  { return plan.Node{Catalog: w.known} }
func (w *world) Split(text string) ([]*statement.Statement, bool) { return w.cache.Split(text) }
func (w *world) Token() string                                    { return "token" }
func (w *world) Pace() Pace                                       { return Pace{MinSlow: 20 * time.Millisecond} }
func (w *world) Dismissal(bool) *mtm.Error                        { return nil }
func (w *world) MayCancelSlow() bool                              { return true }
func (w *world) StorageError([]byte)                              {}
func (w *world) Lost(mtm.Loss)                                    {}
func (w *world) Count(Counter)                                    {}

// note adds to the transcript. What one party does in a row makes one line.
func (w *world) note(who, what string) {
	if n := len(w.lines) - 1; n >= 0 && strings.HasPrefix(w.lines[n], who+": ") {
		w.lines[n] += " | " + what
		return
	}
	w.lines = append(w.lines, who+": "+what)
}

// moves is what can happen next, the most urgent first.
func (w *world) moves() (moves []func()) {
	e := w.Effects()
	if w.cancels += e.Cancels; e.Call != nil {
		w.call = e.Call
	}
	if !e.GiveUp.IsZero() {
		w.note("signal", "give up "+e.GiveUp.String())
	}
	toBackend, toClient := w.Due()
	for _, m := range []struct {
		possible bool
		move     func()
	}{
		{w.cancels > 0, w.sendCancel},
		{toBackend > 0, func() { w.pg.receive(w.ToBackend(nil)) }},
		{len(w.pg.inbox) > 0, w.pg.read},
		{w.pg.flushed > 0, w.answer},
		{toClient > 0, w.deliver},
		{w.call != nil, w.perform},
		{!w.heldOpen.IsZero() && w.call == nil, w.order},
	} {
		if m.possible {
			moves = append(moves, m.move)
		}
	}
	return moves
}

// settle makes the most urgent move, until there is none or stop says so.
func (w *world) settle(stop func() bool) {
	for moves := w.moves(); len(moves) > 0 && !stop(); moves = w.moves() {
		moves[0]()
	}
}

func (w *world) sendCancel() {
	w.note("signal", "cancel")
	w.cancels, w.pg.cancelled = w.cancels-1, len(w.pg.inbox) > 0
	w.CancelSent()
}

func (w *world) answer() {
	msg := w.pg.outbox[0]
	w.pg.outbox, w.pg.flushed = w.pg.outbox[1:], w.pg.flushed-1
	w.FromBackend(msg, nil)
}

func (w *world) deliver() {
	b, _ := w.ToClient(nil)
	for ; len(b) > 0; b = b[wire.Size(b):] {
		body := b[5:wire.Size(b)]
		switch b[0] {
		case 'Z':
			w.readies++
			w.note("client", "ready "+string(body))
		case 'C':
			w.note("client", strings.TrimRight(string(body), "\x00"))
		case 'E', 'N':
			w.note("client", wire.Field(body, 'V')+" "+wire.Field(body, 'C'))
		default:
			w.note("client", map[byte]string{'1': "parsed", '2': "bound", '3': "closed", 'D': "row", 'G': "copy in", 'n': "no data"}[b[0]])
		}
	}
	w.Written(true)
}

func (w *world) perform() {
	var r Result
	what := strings.TrimPrefix(fmt.Sprintf("%T", w.call), "session.")
	switch c := w.call.(type) {
	case Admit:
		r.OK = c.Lease
	case Permit:
		if w.View().Interrupted {
			r.Err, what = errCanceled, what+" interrupted"
			break
		}
		w.seq, w.permits = w.seq+1, w.permits+1
		r.GID = mtm.GID{Origin: 1, Gen: 1, Seq: w.seq}
	case Report:
		if w.permits--; c.Err != nil {
			what += fmt.Sprintf(" %s, unknown: %v", c.Err.Code, c.Unknown)
		}
	case Held:
		w.permits, w.heldOpen = w.permits-1, c.GID
	case Run:
		r.Err = c.Job(context.Background(), nil)
	case Outcome:
		if w.loses > 0 {
			w.loses, r.Err, what = w.loses-1, mtm.Conflict("Node 2 was first."), what+" lost"
		}
	}
	w.note("call", what)
	w.call = nil
	w.Return(r)
}

func (w *world) order() {
	gid, order := w.heldOpen, api.OrderCommit
	if w.heldOpen = (mtm.GID{}); w.loses > 0 {
		order = api.OrderAbort
	}
	w.Order(gid, order)
}

func (w *world) abort() bool {
	return w.Abort(Winner{GID: mtm.GID{Origin: 2, Gen: 1, Seq: 1}, Cause: mtm.Conflict("Node 2 was first.")})
}

// batch is the extended messages that run texts. The texts flush, sync and close are those messages.
func batch(texts ...string) (b []byte) {
	for _, text := range texts {
		switch text {
		case "flush":
			b = wire.AppendFlush(b)
		case "close":
			b = wire.AppendClose(b, 'S', "")
		case "sync":
			b = wire.AppendSync(b)
		default:
			b = wire.AppendExecute(wire.AppendBind(wire.AppendParse(b, "", text), "", ""), "")
		}
	}
	return b
}

var copyData = append([]byte{'d', 0, 0, 0, 6, '1', '\n'}, empty('c')...)
