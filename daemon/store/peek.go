package store

import (
	"encoding/json"

	"mtm/coordinator/journal"
)

// PeekCluster is LoadCluster for a journal that cannot be opened; cfg.Journal is not used. nil: the cluster is not known, or is another's.
func PeekCluster(cfg Config) *Cluster {
	c := &Cluster{}
	if text, err := journal.Peek(cfg.DataDir, stateKey); err != nil || json.Unmarshal(text, c) != nil || c.check(cfg) != nil {
		return nil
	}
	return c
}
