package engine

// This file lets a node work beside peers of the previous release, which take no deals of sequences.

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"

	"mtm/coordinator/journal"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/proto"
)

// KnowHeads reports whether all configured nodes take deals of sequences. No node is downgraded, so one that is away counts as it was.
func (e *Engine) KnowHeads() bool {
	m, status := e.current.Load(), e.Status()
	return m != nil && status != nil && m.peerFeatures.allHad(proto.FeatureDeals, status.Generation.Configured.Without(status.ID))
}

const peerFeaturesKey = "peer-features"

// peerFeatures persists the features that each peer had when it was last connected, because it may be down when this node starts.
type peerFeatures struct {
	journal *journal.Journal
	log     *slog.Logger

	mu    sync.Mutex
	peers map[mtm.NodeID]proto.Features
}

func loadPeerFeatures(j *journal.Journal, log *slog.Logger) (*peerFeatures, error) {
	p := &peerFeatures{journal: j, log: log, peers: map[mtm.NodeID]proto.Features{}}
	text, err := j.Get(peerFeaturesKey)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &p.peers)
	}
	if err != nil {
		return nil, fmt.Errorf("read the features of the other nodes: %w", err)
	}
	return p, nil
}

func (p *peerFeatures) allHad(feature proto.Features, peers mtm.NodeSet) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range peers.IDs() {
		if !p.peers[id].Has(feature) {
			return false
		}
	}
	return true
}

// note records the features of peer id. It writes to disk only if they have changed.
func (p *peerFeatures) note(id mtm.NodeID, features proto.Features) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.peers[id] == features {
		return
	}
	p.peers[id] = features
	text, err := json.Marshal(p.peers)
	if err == nil {
		err = p.journal.Put(peerFeaturesKey, text)
	}
	if err != nil {
		p.log.Warn("could not persist the features of another node", logkey.Error, err)
	}
}
