package drain

import (
	"context"
	"fmt"
	"time"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// askWait bounds the question to the other nodes.
const askWait = 3 * time.Second

// survey names the nodes that would go on without this one, and says why they could not; "": they can.
func (svc *Service) survey(ctx context.Context) (stay mtm.NodeSet, obstacle string) {
	s := svc.cfg.Core.Status()
	if !s.Generation.Members.Has(svc.cfg.NodeID) && s.Online != 0 {
		return 0, "" // they do already
	}
	asked := s.Generation.Configured.Without(svc.cfg.NodeID)
	states := admin.Each(asked, func(id mtm.NodeID) *mtmpb.DrainState {
		state, err := admin.Ask(ctx, svc.cfg.Dial, id, askWait, func(ctx context.Context, conn *admin.Conn) (*mtmpb.DrainState, error) { return conn.DrainState(ctx) })
		if err != nil {
			return nil
		}
		return state
	})
	others := map[mtm.NodeID]*mtmpb.DrainState{}
	for i, id := range asked.IDs() {
		if states[i] != nil {
			others[id] = states[i]
		}
	}
	return judge(*s, svc.cfg.Core.Referee() != nil, others)
}

// mayGrant reports whether the referee could let this node go on alone. A new one grants nothing until it has seen both nodes online.
func mayGrant(r *engine.RefereeReport) bool { return r != nil && r.Reachable && r.Floor > 0 }

// judge is survey, given this node's status and what the others have answered.
func judge(s coordinator.Status, hasReferee bool, others map[mtm.NodeID]*mtmpb.DrainState) (stay mtm.NodeSet, obstacle string) {
	var draining mtm.NodeSet
	paused, referee := s.Held, false
	for id, o := range others {
		switch {
		case o.GetStage() != mtmpb.DrainStage_DRAIN_STAGE_NONE:
			draining = draining.With(id)
		case o.GetOnline():
			stay, paused, referee = stay.With(id), paused || o.GetPaused(), o.GetRefereeReachable()
		}
	}
	configured := s.Generation.Configured
	pair := hasReferee && configured.Len() == 2 && stay != 0
	switch {
	case configured.Len() == 1:
		return stay, "it is the only node"
	case paused:
		return stay, "elections are paused, so all commits would wait for it (mtmctl resume)"
	case stay.IsMajorityOf(configured), pair && referee:
		return stay, ""
	case pair:
		return stay, fmt.Sprintf("node %d does not reach the referee, which it needs to go on alone, or the referee has yet to see both nodes online", stay.IDs()[0])
	}
	obstacle = fmt.Sprintf("the nodes that stay online, %v, are no majority of %v", stay, configured)
	if draining != 0 {
		obstacle += fmt.Sprintf("; nodes %v are drained", draining)
	}
	return stay, obstacle
}
