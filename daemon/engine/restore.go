package engine

import (
	"context"
	"fmt"
	"time"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/applymissed"
	"mtm/logrep/capture"
	"mtm/logrep/payload"
)

// recoverAfter is how long a node that is catching up waits for the peer that sends it the missed commits (its donor) before it asks another.
const recoverAfter = time.Second

// Startup holds what Restore needs, besides the journal, to rebuild the state machine.
type Startup struct {
	Nodes       mtm.NodeSet // Nodes are the nodes of the cluster's first generation.
	Incarnation uint64
	MaxPrepared int // MaxPrepared is PostgreSQL's max_prepared_transactions.
	MaxSenders  int // MaxSenders is PostgreSQL's max_wal_senders.
	Logrep      logrep.Config

	// FindPrepared returns the database in which a transaction is prepared, or the home database if no other holds it.
	FindPrepared func(context.Context, mtm.GID) (mtm.DatabaseID, error)
}

// Restored is the protocol's state machine as rebuilt at startup from the journal and from PostgreSQL. Attach then connects it to the peers and
// to PostgreSQL.
type Restored struct {
	node         *coordinator.Node
	prepared     []mtm.GID // prepared lists mtm's transactions that PostgreSQL held prepared at startup.
	ledger       *Ledger
	users        *Users
	peerFeatures *peerFeatures
	// presumed lists the transactions that startup treats as committed although the journal has no decision for them: they are no longer prepared,
	// and an abort would have been journaled before the rollback.
	presumed []mtm.GID

	from Startup
	// elsewhere has the database of each transaction that was found prepared at startup in a database other than the main (home) one.
	elsewhere map[mtm.GID]mtm.DatabaseID
}

// Restore rebuilds the state machine from the journal and from what PostgreSQL holds.
func (e *Engine) Restore(ctx context.Context, from Startup) (*Restored, error) {
	estate, err := applymissed.Inherit(ctx, from.Logrep)
	if err != nil {
		return nil, err
	}
	if estate.SlotError != nil {
		e.cfg.Log.Error("this node commits nothing until its replication slot is created", logkey.Error, estate.SlotError)
	} else if estate.SlotMade {
		e.cfg.Log.Warn("recreated the missing replication slot")
	}
	features, err := loadPeerFeatures(e.cfg.Journal, e.cfg.Log)
	if err != nil {
		return nil, err
	}
	gen := mtm.Generation{Num: 1, Members: from.Nodes, Configured: from.Nodes}
	node := coordinator.New(coordinator.Config{
		ID: e.cfg.NodeID, Generation: gen, MaxPrepared: from.MaxPrepared * 9 / 10,
		Lull: e.lull(), Incarnation: from.Incarnation, Recovered: estate.Recovered, Heartbeat: millis(e.cfg.HeartbeatSend),
		Silence: millis(e.cfg.HeartbeatRecv), RecoverAfter: millis(recoverAfter), Referee: e.cfg.Referee != "", NoSlot: estate.SlotError != nil,
		OneTrip: e.cfg.OneRoundTrip, Joiner: payload.Joiner{}, Wary: aloneAfterConflict, CarryFor: millis(e.cfg.PermitTimeout + 2*e.cfg.HeartbeatRecv),
		SlowAfter: millis(e.cfg.SlowAfter), Slow: e.cfg.Slow, Rejoin: millis(e.cfg.Rejoin),
	})
	if err := e.cfg.Journal.Replay(0, func(_ uint64, r mtm.Record) error { node.Replay(r); return nil }); err != nil {
		return nil, err
	}
	var committed []mtm.GID // committed lists the held-open (unprepared) transactions of an earlier mtmd process that PostgreSQL has committed.
	for _, o := range node.Open() {
		if done, err := capture.Committed(ctx, from.Logrep, o.XID); err != nil {
			return nil, fmt.Errorf("transaction %v: %w", o.GID, err)
		} else if done {
			committed = append(committed, o.GID)
		} else {
			from.Logrep.Catalog.UnknownNames(o.GID)
		}
	}
	r := &Restored{node: node, prepared: estate.Prepared, from: from, elsewhere: estate.Elsewhere, peerFeatures: features}
	held, err := e.checkEnds(ctx, r)
	if err != nil {
		return nil, err
	}
	node.Start(e.gate.lease.clock.now(), held, committed...)
	paused, err := e.holds()
	if err != nil {
		return nil, err
	}
	node.Step(coordinator.Hold{On: paused})
	if err := e.cfg.Journal.SweepSpills(node.Spills()); err != nil {
		return nil, err
	}
	return r, nil
}
