package config

import (
	"fmt"
	"time"

	"mtm/admin/conffile"
	"mtm/generations"
)

// SlowNodes are the settings for nodes that are slow or unsteady.
type SlowNodes struct {
	Exclude   generations.SlowPolicy
	Threshold time.Duration
	Rejoin    time.Duration
}

var slowPolicies = map[string]generations.SlowPolicy{
	"majority": generations.ExcludeByMajority, "always": generations.ExcludeAlways, "never": generations.ExcludeNever,
}

// minThreshold is above the pauses between two ticks of a healthy node.
const minThreshold = 20 * time.Millisecond

func readSlowNodes(v *conffile.Values) (SlowNodes, error) {
	word := v.Text("exclude_slow_nodes")
	policy, known := slowPolicies[word]
	s := SlowNodes{Exclude: policy, Threshold: v.Duration("slow_node_threshold"), Rejoin: v.Duration("rejoin_delay")}
	switch {
	case !known:
		return s, fmt.Errorf("setting exclude_slow_nodes is %q: it must be majority, always or never", word)
	case s.Threshold < minThreshold:
		return s, fmt.Errorf("setting slow_node_threshold is %v: it must be at least %v; to keep slow nodes, set exclude_slow_nodes = 'never'", s.Threshold, minThreshold)
	case s.Rejoin < 0:
		return s, fmt.Errorf("setting rejoin_delay is %v: it must be 0s or more", s.Rejoin)
	}
	return s, nil
}
