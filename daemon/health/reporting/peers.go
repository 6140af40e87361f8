package reporting

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	ctl "mtm/admin"
	"mtm/admin/overview"
	"mtm/daemon/engine"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/text/public"
)

const (
	overviewWait  = 1500 * time.Millisecond // for the other nodes
	overviewFresh = 2 * time.Second         // for so long an overview is used again
	eventsAsked   = 200                     // of each node
	eventsShown   = 50

	exitWait      = 2 * time.Second        // for a node that is told of an exit
	exitWaitShort = 200 * time.Millisecond // the same in an orderly stop, if the node is not connected
)

// overviewCache lets any number of readers cost the other nodes one round of calls per overviewFresh.
type overviewCache struct {
	mu   sync.Mutex // held during a round
	last overview.Overview
}

// Overview is the whole cluster as this node sees it, with recent events and generations. It takes at most overviewWait and a few round trips, and may be
// overviewFresh old. The caller must not change it.
func (rep *Reporter) Overview(ctx context.Context) overview.Overview {
	rep.cache.mu.Lock()
	defer rep.cache.mu.Unlock()
	if time.Since(rep.cache.last.Time) >= overviewFresh {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), engine.CallLimit(rep.cfg.Core.Status(), overviewWait)) // other readers get the result too
		defer cancel()
		rep.cache.last = rep.collect(ctx)
	}
	return rep.cache.last
}

func (rep *Reporter) collect(ctx context.Context) overview.Overview {
	self := overview.Target{ID: int(rep.cfg.NodeID), Address: rep.cfg.Monitoring.PeerListen}
	nodes := rep.storedNodes()
	if at := slices.IndexFunc(nodes, func(n store.Node) bool { return n.ID == rep.cfg.NodeID }); at >= 0 {
		self.Address = nodes[at].Peer
	}
	var mu sync.Mutex
	events := rep.cfg.Monitoring.Events.All()
	answers := overview.Gather(ctx, []overview.Target{self}, func(ctx context.Context, t overview.Target) (json.RawMessage, error) {
		if t == self {
			return json.Marshal(rep.Report())
		}
		return ctl.Ask(ctx, rep.dialer, mtm.NodeID(t.ID), ctl.NoLimit, func(ctx context.Context, conn *ctl.Conn) (json.RawMessage, error) {
			status, err := conn.Status(ctx)
			if err != nil || t.Referee {
				return status, err
			}
			status, hasPublicEvents := overview.Public(status)
			if hasPublicEvents {
				theirs, _ := conn.Events(ctx, eventsAsked) // the status is worth showing without them
				mu.Lock()
				defer mu.Unlock()
				events = append(events, theirs...)
			}
			return status, nil
		})
	})
	o := overview.Compute(answers, time.Now())
	o.AddEvents(events, eventsShown)
	return o
}

// dialer is dial as a ctl.Dialer.
func (rep *Reporter) dialer(id mtm.NodeID) (*ctl.Conn, error) {
	conn, _, err := rep.dial(id)
	return conn, err
}

// dial prepares to call another node, or with 0 the referee, at the address that this node uses for replication.
func (rep *Reporter) dial(id mtm.NodeID) (conn *ctl.Conn, address string, err error) {
	m := rep.cfg.Monitoring
	if id == 0 && m.Referee == "" {
		return nil, "", fmt.Errorf("node %d has no setting referee", rep.cfg.NodeID)
	} else if id == 0 {
		conn, err = ctl.DialReferee(m.Referee, m.Certs)
		return conn, m.Referee, err
	}
	for _, n := range rep.storedNodes() {
		if n.ID == id {
			conn, err = ctl.Dial(m.PeerAddress(n), int(id), m.Certs)
			return conn, m.PeerAddress(n), err
		}
	}
	return nil, "", fmt.Errorf("node %d does not know the address of node %d", rep.cfg.NodeID, id)
}

// Exiting records why the daemon ends, and tells the other nodes: they can then name the cause while this one cannot be asked.
// It takes at most exitWait.
func (rep *Reporter) Exiting(ctx context.Context, why error) {
	failure := ""
	if why != nil && !errors.Is(why, context.Canceled) {
		failure = public.Text(why)
		rep.record(overview.EventMtmd, overview.Critical, "mtmd exits: %s", failure)
	} else {
		rep.record(overview.EventMtmd, overview.Notice, "mtmd stopped")
	}
	s := rep.cfg.Core.Status()
	var told sync.WaitGroup
	for _, n := range rep.others(s) {
		wait := exitWait
		if failure == "" && (s == nil || !s.Connected.Has(n.ID)) {
			wait = exitWaitShort
		}
		told.Go(func() { tellExit(ctx, n.ID, rep.dialer, failure, wait, rep.cfg.Log) })
	}
	told.Wait()
}
