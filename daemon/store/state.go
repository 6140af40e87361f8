package store

import (
	"encoding/json"
	"fmt"
	"net"
	"strconv"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// Cluster is what a node remembers of its cluster, in the journal's small state.
type Cluster struct {
	Name             string     `json:"name"`
	NodeID           mtm.NodeID `json:"node_id"`
	Nodes            []Node     `json:"nodes"`
	SystemIdentifier string     `json:"system_identifier"` // of the PostgreSQL that this journal belongs to
	Member           string     `json:"member"`            // random, of this node since it was added; a copy has the same
	Seed             *Seed      `json:"seed,omitempty"`    // what the journal must begin with

	FirstRoute schema.Route `json:"first_route,omitempty"` // what init-cluster was given, for a repetition of it
	Home       uint32       `json:"home,omitempty"`        // the OID of the home database; 0 until the first start as a member
}

// Node is one node: configured, or to be added, or dropped.
type Node struct {
	ID       mtm.NodeID `json:"id"`
	Peer     string     `json:"peer"`            // host:port of its mtmd, for the other nodes
	Conninfo string     `json:"conninfo"`        // where clients find it
	Since    uint64     `json:"since,omitempty"` // of two descriptions of a node the one with the higher number counts

	Moves  uint64 `json:"moves,omitempty"`  // how often its address has changed since then; this counts next
	Asked  uint64 `json:"asked,omitempty"`  // the generation in which it was introduced; 0: at most Since
	Joined bool   `json:"joined,omitempty"` // it has been configured since then
}

// Merge is what is newer in two descriptions of a node.
func (n Node) Merge(other Node) Node {
	switch {
	case other.Since > n.Since:
		return other
	case other.Since < n.Since:
		return n
	case other.Moves > n.Moves:
		n.Peer, n.Conninfo, n.Moves = other.Peer, other.Conninfo, other.Moves
	}
	n.Asked, n.Joined = max(n.Asked, other.Asked), n.Joined || other.Joined
	return n
}

// Pending reports whether add-node has introduced the node, and it has not been configured since.
func (n Node) Pending() bool { return !n.Gone() && n.Since > 0 && !n.Joined }

// Gone: the node was to be added, and was not.
func (n Node) Gone() bool { return n.Peer == "" }

const stateKey = "cluster"

// Members are the nodes that have an address.
func (c *Cluster) Members() mtm.NodeSet {
	var s mtm.NodeSet
	for _, n := range c.Nodes {
		if !n.Gone() {
			s = s.With(n.ID)
		}
	}
	return s
}

func (c *Cluster) check(cfg Config) error {
	switch {
	case c.Name != cfg.Cluster:
		return fmt.Errorf("setting cluster is %q, but the journal in %s belongs to cluster %q", cfg.Cluster, cfg.DataDir, c.Name)
	case c.NodeID != cfg.NodeID:
		return fmt.Errorf("setting node_id is %d, but the journal in %s belongs to node %d", cfg.NodeID, cfg.DataDir, c.NodeID)
	}
	return nil
}

// LoadCluster gives nil if this node belongs to no cluster.
func (s *Store) LoadCluster() (*Cluster, error) {
	text, err := s.cfg.Journal.Get(stateKey)
	if err != nil || text == nil {
		return nil, err
	}
	c := &Cluster{}
	if err := json.Unmarshal(text, c); err != nil {
		return nil, fmt.Errorf("journal in %s: its record of the cluster is damaged: %w", s.cfg.DataDir, err)
	}
	return c, c.check(s.cfg)
}

// SaveCluster makes c durable; nil removes it.
func (s *Store) SaveCluster(c *Cluster) error {
	if c == nil {
		return s.cfg.Journal.Put(stateKey, nil)
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return s.cfg.Journal.Put(stateKey, text)
}

const incarnationKey = "incarnation"

// Incarnation is the number of this process's latest life with its journal; 0: there was none.
func (s *Store) Incarnation() (uint64, error) {
	text, err := s.cfg.Journal.Get(incarnationKey)
	if err != nil || text == nil {
		return 0, err
	}
	last, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("journal in %s: its start counter is damaged: %w", s.cfg.DataDir, err)
	}
	return last, nil
}

// NextIncarnation begins another life. Its number is on disk before it is used.
func (s *Store) NextIncarnation() (uint64, error) {
	last, err := s.Incarnation()
	if err != nil {
		return 0, err
	}
	return last + 1, s.cfg.Journal.Put(incarnationKey, strconv.AppendUint(nil, last+1, 10))
}

// Seed is what a copy began with, until it is in the journal.
type Seed struct {
	Generation mtm.Generation   `json:"generation"`
	Have       []mtm.OriginHave `json:"have"`
}

// Bootstrap writes the beginning of a copy's journal. A crash on the way leads to its being written twice, which says nothing else.
func (s *Store) Bootstrap(c *Cluster) error {
	if c.Seed == nil {
		return nil
	}
	if _, err := s.cfg.Journal.Append(coordinator.Seed(s.cfg.NodeID, c.Seed.Generation, c.Seed.Have), true); err != nil {
		return err
	}
	c.Seed = nil
	return s.SaveCluster(c)
}

// Awaits: add-node has introduced the node, and has not taken that back.
func (c *Cluster) Awaits(id mtm.NodeID) bool {
	for _, n := range c.Nodes {
		if n.ID == id {
			return !n.Gone() && n.Since > 0
		}
	}
	return false
}

// ConfiguredNodes are those nodes of the cluster that are configured now.
func (c *Cluster) ConfiguredNodes(gen mtm.Generation) (nodes []schema.Node) {
	for _, n := range c.Nodes {
		if gen.Configured.Has(n.ID) {
			nodes = append(nodes, schema.Node{ID: n.ID, ConnInfo: n.Conninfo})
		}
	}
	return nodes
}

// Check refuses what cannot be a node.
func (n Node) Check() error {
	if !n.ID.Valid() {
		return fmt.Errorf("node %d: a number must be 1 to %d", n.ID, mtm.MaxNodes)
	}
	if _, _, err := net.SplitHostPort(n.Peer); err != nil && !n.Gone() {
		return fmt.Errorf("node %d at %q: the address must be host:port", n.ID, n.Peer)
	}
	return nil
}
