package locks

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// The transcripts in testdata: calls in, Ready out. Rewrite them with go test ./coordinator/locks -rewrite, and read the difference.
//
//	cluster                          three nodes in generation 1 that have reported
//	lock node= pid= key= [row] [mode=] [try]    tickets count from 1 in each cluster; mode is as in pg_locks, by default ExclusiveLock
//	unlock node= pid= [key= [mode=]] [after=]    without a key, all; after is the number of an unfinished transaction
//	lock node= turn [mode=]          unlock node= turn [after=]    the node's turn; its recall shows as a denial
//	lock node= pid= mark=            unlock node= pid= mark= [after=]    a mark of that kind on table t
//	withdraw node= ticket=           finish node= seq=
//	enter nodes= gen= members= donors= [unsettled]    settle node=
//	restart node= [unsettled]        tick nodes=
//	waits                            what the master lists
//	deliver [to=]                    drop                 what waits in the network
//
// A command also delivers all messages that follow from it, unseen. With "hold" they wait in the network, and are shown.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var s *stage
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "cluster" {
				s = newStage()
				return "ok\n"
			}
			s.out.Reset()
			s.hold = d.HasArg("hold")
			earlier := len(s.network)
			if d.Cmd == "deliver" || d.Cmd == "drop" {
				earlier = s.pass(d.Cmd == "deliver", number(t, d, "to"))
			} else {
				s.command(t, d)
			}
			s.run(earlier)
			if s.out.Len() == 0 {
				return "nothing\n"
			}
			return s.out.String()
		})
	})
}

type stage struct {
	nodes      map[mtm.NodeID]*Manager
	network    []mtm.Message
	unfinished map[mtm.GID]bool
	ticket     mtm.LockTicket
	now        uint64
	hold       bool
	out        strings.Builder
}

var everyone = mtm.Nodes(1, 2, 3)

func newStage() *stage {
	s := &stage{nodes: map[mtm.NodeID]*Manager{}, unfinished: map[mtm.GID]bool{}}
	for _, id := range everyone.IDs() {
		s.start(id, 1, mtm.Generation{Num: 1, Members: everyone, Configured: everyone}).Settle()
		s.drain(id)
	}
	s.run(0)
	return s
}

func (s *stage) start(id mtm.NodeID, incarnation uint64, gen mtm.Generation) *Manager {
	m := New(Config{ID: id, Incarnation: incarnation, Retransmit: 100, Finished: func(gid mtm.GID) bool { return !s.unfinished[gid] }})
	m.Enter(gen, true)
	for _, peer := range everyone.Without(id).IDs() {
		m.PeerUp(peer)
	}
	s.nodes[id] = m
	return m
}

func number(t *testing.T, d *datadriven.TestData, name string) (n int) {
	d.MaybeScanArgs(t, name, &n)
	return n
}

func nodeSet(t *testing.T, d *datadriven.TestData, name string) (set mtm.NodeSet) {
	var ids []int
	d.MaybeScanArgs(t, name, &ids)
	for _, id := range ids {
		set = set.With(mtm.NodeID(id))
	}
	return set
}

func advisory(n int) mtm.LockKey {
	return mtm.LockKey{Advisory: mtm.AdvisoryKey{ObjID: uint32(n), ObjSubID: 1}}
}

func (s *stage) command(t *testing.T, d *datadriven.TestData) {
	ids := nodeSet(t, d, "nodes").Union(nodeSet(t, d, "node"))
	if d.Cmd == "waits" {
		ids = everyone
	}
	for _, id := range ids.IDs() {
		s.call(t, d, id)
		s.drain(id)
	}
}

func (s *stage) call(t *testing.T, d *datadriven.TestData, id mtm.NodeID) {
	m, pid, key, modeName := s.nodes[id], uint32(number(t, d, "pid")), advisory(number(t, d, "key")), "ExclusiveLock"
	d.MaybeScanArgs(t, "mode", &modeName)
	mode, ok := mtm.ParseLockMode(modeName)
	require.True(t, ok)
	if d.HasArg("row") {
		key = mtm.LockKey{Table: mtm.TableName{Schema: "s", Name: "t"}, Row: mtm.RowID(key.Advisory.ObjID)}
	}
	if d.HasArg("turn") {
		pid, key = turns.Owner, turns.Key(mtm.HomeDatabase)
	}
	if d.HasArg("mark") {
		key, mode = mtm.MarkKey("t", mtm.MarkKind(number(t, d, "mark"))), mtm.MarkMode
	}
	switch d.Cmd {
	case "lock":
		s.ticket++
		m.Acquire(Request{Ticket: s.ticket, PID: pid, Key: key, Mode: mode, Try: d.HasArg("try")})
	case "unlock":
		var after mtm.GID
		if seq := number(t, d, "after"); seq > 0 {
			after = mtm.GID{Origin: id, Seq: uint64(seq)}
			s.unfinished[after] = true
		}
		if d.HasArg("key") || d.HasArg("turn") || d.HasArg("mark") {
			m.Release(pid, key, mode, after)
		} else {
			m.ReleaseAll(pid, after)
		}
	case "finish":
		delete(s.unfinished, mtm.GID{Origin: id, Seq: uint64(number(t, d, "seq"))})
	case "withdraw":
		m.Withdraw(mtm.LockTicket(number(t, d, "ticket")))
	case "enter":
		m.Enter(mtm.Generation{Num: uint64(number(t, d, "gen")), Members: nodeSet(t, d, "members"), Configured: everyone}, nodeSet(t, d, "donors").Has(id))
	case "restart":
		m = s.start(id, m.cfg.Incarnation+1, m.gen)
	case "tick":
		s.now += m.cfg.Retransmit
		m.Tick(s.now)
	case "waits":
		for _, w := range m.Waits() {
			s.say(id, "%v waits for %v", w.Waiter, w.Blocker)
		}
	default:
		require.Equal(t, "settle", d.Cmd)
	}
	if slices.Contains([]string{"enter", "restart", "settle"}, d.Cmd) && !d.HasArg("unsettled") && m.Settling() {
		m.Settle()
	}
}

func (s *stage) say(id mtm.NodeID, format string, args ...any) {
	fmt.Fprintf(&s.out, "%d: %s\n", id, fmt.Sprintf(format, args...))
}

func (s *stage) drain(id mtm.NodeID) {
	r := s.nodes[id].Ready()
	for _, m := range r.Send {
		if s.network = append(s.network, m); s.hold {
			s.say(id, "to %d: %s", m.To, describe(m.Body))
		}
	}
	if len(r.Lost) > 0 {
		s.say(id, "lost the locks of %v", r.Lost)
	}
	if r.NewMarks {
		s.say(id, "marks %v", r.Marks)
	}
	for _, a := range r.Answers {
		switch {
		case a.Err != nil:
			s.say(id, "ticket %d fails: %s %s", a.Ticket, a.Err.Code, a.Err.Detail)
		case a.Granted:
			s.say(id, "ticket %d granted", a.Ticket)
		default:
			s.say(id, "ticket %d denied", a.Ticket)
		}
	}
}

func describe(body mtm.Body) string {
	if r, ok := body.(mtm.LockReply); ok {
		return fmt.Sprintf("reply poll=%v probe=%d granted=%v denied=%v", r.Poll, r.Probe, r.Granted, r.Denied)
	}
	r := body.(mtm.LockReport)
	var claims []mtm.LockTicket
	for _, c := range r.Claims {
		claims = append(claims, c.Ticket)
	}
	return fmt.Sprintf("report full=%v claims=%v dropped=%v", r.Full, claims, r.Dropped)
}

func (s *stage) receive(m mtm.Message) {
	s.nodes[m.To].Receive(m.From, m.Body)
	s.drain(m.To)
}

// pass delivers or drops what waits for a node, or with 0 for any, and returns how many messages are left waiting.
func (s *stage) pass(deliver bool, to int) int {
	waiting := s.network
	chosen := func(m mtm.Message) bool { return to == 0 || int(m.To) == to }
	s.network = slices.DeleteFunc(slices.Clone(waiting), chosen)
	left := len(s.network)
	for _, m := range waiting {
		if deliver && chosen(m) {
			s.receive(m)
		}
	}
	return left
}

// run delivers all but the first messages, and those that follow from them.
func (s *stage) run(first int) {
	for !s.hold && len(s.network) > first {
		m := s.network[first]
		s.network = slices.Delete(s.network, first, first+1)
		s.receive(m)
	}
}

func TestTheListOfMarksIsBounded(t *testing.T) {
	m := New(Config{ID: 1, Incarnation: 1})
	m.Enter(mtm.Generation{Num: 1, Members: mtm.Nodes(1)}, true)
	m.Settle()
	mark := func(n int) []mtm.Mark {
		m.Acquire(Request{Ticket: mtm.LockTicket(n), PID: 7, Key: mtm.MarkKey(fmt.Sprint("t", n), mtm.MarkRows), Mode: mtm.MarkMode})
		return m.Ready().Marks
	}
	for n := 1; n <= MaxMarks; n++ {
		require.Len(t, mark(n), n)
	}
	require.Equal(t, []mtm.Mark{{Table: mtm.EveryTable, Kind: mtm.MarkRows, Nodes: mtm.Nodes(1), PID: 7, Newest: MaxMarks + 1}}, mark(MaxMarks+1))
	m.ReleaseAll(7, mtm.GID{})
	require.Equal(t, Ready{NewMarks: true}, m.Ready())
	require.Empty(t, m.master.marks.keys)
}

func TestClaimsOfANodeAreBounded(t *testing.T) {
	m := New(Config{ID: 1, Incarnation: 1})
	m.Enter(mtm.Generation{Num: 1, Members: mtm.Nodes(1)}, true)
	m.Settle()
	acquire := func(n int) Answer {
		m.Acquire(Request{Ticket: mtm.LockTicket(n), PID: 1, Key: advisory(n), Mode: mtm.LockExclusive})
		return m.Ready().Answers[0]
	}
	for n := 1; n <= MaxClaims; n++ {
		require.True(t, acquire(n).Granted)
	}
	require.Equal(t, "53200", acquire(MaxClaims+1).Err.Code)
	m.ReleaseAll(1, mtm.GID{})
	require.Empty(t, m.Ready())
	require.Empty(t, m.master.queues)
	require.True(t, acquire(MaxClaims+2).Granted)
}
