package engine

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"mtm"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/internal/base/logkey"
	"mtm/proto"
)

const abilitiesKey = "peer-features"

// abilities persists the protocol features that each peer had when it was last connected. When a node fails, the commits in flight can be retried among
// the remaining nodes instead of failing, but only if all configured nodes are known to support that. One of them may be down when this node starts.
type abilities struct {
	journal *journal.Journal
	log     *slog.Logger

	mu    sync.Mutex
	peers map[mtm.NodeID]proto.Features
}

func loadAbilities(j *journal.Journal, log *slog.Logger) (*abilities, error) {
	a := &abilities{journal: j, log: log, peers: map[mtm.NodeID]proto.Features{}}
	text, err := j.Get(abilitiesKey)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &a.peers)
	}
	if err != nil {
		return nil, fmt.Errorf("read the features of the other nodes: %w", err)
	}
	return a, nil
}

// known returns the protocol features that each peer had when it was last connected, to be passed to the state machine at startup
// (coordinator.Node.Remember).
func (a *abilities) known() (all []coordinator.PeerUp) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(a.peers)) {
		all = append(all, peerUp(id, 0, a.peers[id]))
	}
	return all
}

// of returns the features that peer id had when it was last connected.
func (a *abilities) of(id mtm.NodeID) proto.Features {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.peers[id]
}

// note records the features of peer id. It writes to disk only if they have changed.
func (a *abilities) note(id mtm.NodeID, features proto.Features) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.peers[id] == features {
		return
	}
	a.peers[id] = features
	text, err := json.Marshal(a.peers)
	if err == nil {
		err = a.journal.Put(abilitiesKey, text)
	}
	if err != nil {
		a.log.Warn("could not persist the features of another node", logkey.Error, err)
	}
}

func peerUp(id mtm.NodeID, incarnation uint64, features proto.Features) coordinator.PeerUp {
	has := features.Has
	return coordinator.PeerUp{
		Node: id, Incarnation: incarnation, Locks: has(proto.FeatureLocks), Groups: has(proto.FeatureGroups), OneTrip: has(proto.FeatureOneTrip),
		Carry: has(proto.FeatureCarry), Pledges: has(proto.FeaturePledges), Outvotes: has(proto.FeatureOutvote),
	}
}
