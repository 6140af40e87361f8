package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep/apply"
	"mtm/logrep/applymissed"
	"mtm/logrep/capture"
	"mtm/sql/gateway"
)

// sink turns what the drivers report into events for the brain.
type sink struct {
	node     mtm.NodeID
	gate     *gate
	large    *largeTransactions
	mail     *mailbox
	readers  *readers
	turns    *allTurns
	streams  *journal.Streamer
	gateway  *gateway.Server
	ages     *ages
	serial   *certifier
	peerUp   func(mtm.NodeID)
	peerDown func()
	greeted  func(mtm.NodeID) // notes the features of a peer that has connected
	finishes *finishes
	ledger   *Ledger
	incident func(database mtm.DatabaseID, text string)
	others   *others
	describe func(mtm.DatabaseID) string
	log      *slog.Logger
}

var (
	_ capture.CaptureSink     = (*sink)(nil)
	_ apply.ApplySink         = (*sink)(nil)
	_ apply.FinishSink        = (*sink)(nil)
	_ applymissed.RecoverSink = (*sink)(nil)
	_ dmq.Sink                = (*sink)(nil)
)

func (s *sink) Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload) {
	s.serial.captured(gid, p)
	s.gate.captured(gid, p)
	if !p.Has(mtm.PayloadEmpty) {
		s.ledger.Captured(gid)
	}
	s.mail.post(coordinator.Captured{GID: gid, LSN: lsn, Payload: p})
}

// Refused implements capture.CaptureSink. What is captured then finds it aborted, and is only acknowledged.
func (s *sink) Refused(gid mtm.GID, lsn mtm.LSN, err *mtm.Error) {
	s.refused(gid, lsn, mtm.HomeDatabase, err)
}

func (s *sink) refused(gid mtm.GID, lsn mtm.LSN, database mtm.DatabaseID, err *mtm.Error) {
	s.mail.post(coordinator.Cancelled{GID: gid, Err: err})
	if lsn != 0 {
		s.mail.post(coordinator.Captured{GID: gid, LSN: lsn, Payload: mtm.Payload{Flags: mtm.PayloadEmpty, Database: database}})
	}
}

func (s *sink) Incident(text string) { s.incident(mtm.HomeDatabase, text) }

func (s *sink) Applied(gid mtm.GID, err *mtm.Error) {
	if err != nil {
		s.large.end(gid)
		s.others.unplace(gid, false)
	}
	s.mail.post(coordinator.Applied{GID: gid, Err: err})
}

func (s *sink) Blocked(waiter, holder mtm.GID, table string) {
	s.gate.met(waiter, holder, table)
	s.mail.post(coordinator.Blocked{Waiter: waiter, Holder: holder})
}

func (s *sink) Conflict(waiter mtm.GID, age uint64, pid uint32, table string, cancel func() error) bool {
	if holder, open := s.gateway.Holds(int32(pid)); open {
		s.Blocked(waiter, holder, table) // as good as prepared
		return true
	}
	why := mtm.Loss{Reason: mtm.LostWhileOpen, Winner: waiter.Origin}.
		Conflict(fmt.Sprintf("Transaction %s of node %d is committing, and needs a lock that this one holds.", waiter, waiter.Origin))
	why = s.large.lostTo(why.InTable(table), waiter)
	return s.gateway.Doom(int32(pid), gateway.Rival{GID: waiter, Cause: why, Age: s.ages.wall(age), Cancel: cancel}) || s.gateway.Owns(int32(pid))
}

// errStalled is told to the client of a transaction that keeps PostgreSQL from decoding.
var errStalled = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "transaction blocks logical decoding",
	Detail: "It creates, alters or locks a composite type or a table while it or another transaction writes values of that type, or it waits " +
		"for a system catalog that a transaction has changed.",
	Hint: "Use two transactions: one for the type, one for the values. VACUUM FULL and REINDEX of a catalog cannot run concurrently with schema changes.",
}

func (s *sink) Stalled(gid mtm.GID, pid uint32) bool {
	if holder, open := s.gateway.Holds(int32(pid)); open {
		gid = holder
	}
	if gid.IsZero() {
		return s.gateway.Doom(int32(pid), gateway.Rival{Cause: errStalled}) || s.gateway.Owns(int32(pid))
	}
	s.mail.post(coordinator.Cancelled{GID: gid, Err: errStalled})
	return true
}

func (s *sink) Recovered(at uint64) {
	s.serial.recovered()
	s.ledger.recovered.Store(at)
	s.mail.post(coordinator.Recovered{At: at})
}

func (s *sink) Finished(gid mtm.GID) {
	s.serial.finished(gid)
	s.ledger.finished(gid)
	s.others.finished(gid)
	s.others.unplace(gid, false)
	s.mail.post(coordinator.Finished{GID: gid})
	s.finishes.finished(gid)
	s.large.end(gid)
}

func (s *sink) Received(m mtm.Message) { s.mail.post(coordinator.Received{Message: m}) }

func (s *sink) Urgent(m mtm.Message) { s.mail.post(coordinator.Received{Message: m}) }

func (s *sink) PeerUp(id mtm.NodeID, incarnation uint64) {
	s.mail.post(coordinator.PeerUp{Node: id, Incarnation: incarnation})
	s.greeted(id)
	s.peerUp(id)
}

func (s *sink) PeerDown(id mtm.NodeID) {
	s.peerDown()
	s.streams.PeerDown(id)
	s.mail.post(coordinator.PeerDown{Node: id})
}

// actor hands actions to the drivers that carry them out.
type actor struct {
	others    *others
	recovers  func(mtm.DatabaseID)
	applier   *apply.Applier
	finishes  *finishes
	recoverer *applymissed.Recoverer
	gate      *gate
	locks     *lockClient
	gateway   *gateway.Server
	journal   *journal.Journal
	ledger    *Ledger
	streams   *journal.Streamer
	referee   *judge
	renew     *renewer
	prober    *prober
	gone      func()
	outdated  func()
	warm      func()
	stamp     func(done func())
	log       *slog.Logger
}

// hurryEvery is how often is looked for what keeps the gate from closing.
const hurryEvery = 100 * time.Millisecond

// hurry ends what keeps the gate from closing, until nothing does.
func (a *actor) hurry(seq uint64) {
	time.AfterFunc(hurryEvery, func() {
		if a.gate.closes(seq) {
			a.gateway.EndStuck()
			a.hurry(seq)
		}
	})
}

func (a *actor) act(action coordinator.Action) {
	a.gate.serial.observe(action)
	switch x := action.(type) {
	case coordinator.Apply:
		if x.Payload.Has(mtm.PayloadSerializable) {
			a.gateway.SerializableElsewhere()
		}
		if x.Payload.Has(mtm.PayloadDDL) {
			a.gate.reserve.Need()
		}
		a.gate.ages.witness(x.Age, time.Now())
		a.gate.large.begin(x)
		a.others.placeRemote(x.GID, x.Payload.Database)
		if x.Insist {
			a.applier.Insist(x.GID, x.Age, x.Payload)
		} else {
			a.applier.Apply(x.GID, x.Age, x.Payload)
		}
	case coordinator.CancelApply:
		a.applier.Cancel(x.GID)
	case coordinator.Finish:
		a.ledger.Ordered(x.GID, x.Commit)
		a.gate.holds.catalog.Load().Committing(x.GID)
		a.finishes.finish(x)
	case coordinator.FinishGroup:
		parts := make([]coordinator.Finish, len(x.Parts))
		for i, gid := range x.Parts {
			a.ledger.Ordered(gid, true)
			a.gate.holds.catalog.Load().Committing(gid)
			parts[i] = coordinator.Finish{GID: gid, Commit: true}
		}
		a.finishes.finish(parts...)
	case coordinator.AskNumber:
		a.gate.number(x.Gen)
	case coordinator.Probe:
		a.prober.ask()
	case coordinator.Confirm:
		a.gate.holds.catalog.Load().PinNames(x.GID, true)
		a.stamp(func() { a.gate.confirm(x.GID) }) // the session's COMMIT carries no stamp
	case coordinator.AckCapture:
		a.others.captureIn(x.Database).Ack(x.LSN)
	case coordinator.OpenGate:
		a.gate.allow(x)
	case coordinator.CloseGate:
		a.gate.forbid(x)
		if !x.Lull {
			a.hurry(x.Seq)
		}
	case coordinator.Release:
		a.gate.holds.catalog.Load().PinNames(x.GID, false)
		a.gate.release()
		a.others.unplace(x.GID, true)
	case coordinator.DropPayload:
		if err := a.journal.DropSpill(x.Spill); err != nil && !errors.Is(err, fs.ErrNotExist) {
			a.log.Warn("could not remove a spill file", logkey.Error, err)
		}
	case coordinator.ApplyRecovered:
		a.warm() // soon this node applies what the others commit
		a.gate.reserve.Need()
		a.ledger.Recovers(x.GID)
		a.recovers(x.Payload.Database)
		a.recoverer.Apply(x.GID, x.At, x.Payload)
	case coordinator.StreamJournal:
		a.streams.Stream(x)
	case coordinator.StreamAcked:
		a.streams.Acked(x)
	case coordinator.AskReferee:
		a.referee.ask(x.Request)
	case coordinator.TellOutcome:
		a.streams.TellOutcome(x)
	case coordinator.Recapture:
		a.renew.want()
		a.applier.Touch()
	case coordinator.LockAnswered:
		a.locks.answered(x.Answer)
	case coordinator.Marked:
		a.locks.turns.marked(x.Marks)
	case coordinator.LocksLost:
		for _, pid := range a.locks.turns.lost(x.PIDs) {
			a.locks.metrics.Lost.Inc()
			a.gateway.LocksLost(int32(pid))
		}
	case coordinator.Outdated:
		a.outdated()
	case coordinator.Gone:
		a.gone()
	}
}
