package schema

import (
	"cmp"
	"errors"
	"fmt"

	"mtm/internal/mtm"
)

// Route is the value of mtm.route for sessions that have none of their own. It is a flag.Value.
type Route string

// The routes. The empty one means RouteLocal.
const (
	RouteLocal  Route = "local"  // each node serves the sessions that dial it
	RouteLeader Route = "leader" // one node serves all
)

// String implements flag.Value.
func (r *Route) String() string { return string(cmp.Or(*r, RouteLocal)) }

// Set implements flag.Value.
func (r *Route) Set(text string) error {
	if Route(text) != RouteLocal && Route(text) != RouteLeader {
		return errors.New("the routes are local and leader")
	}
	*r = Route(text)
	return nil
}

// Type names the value in a command's help.
func (*Route) Type() string { return "route" }

// Route is that of the cluster.
func (s Settings) Route() Route {
	if Route(s[SettingRoute]) == RouteLeader {
		return RouteLeader
	}
	return RouteLocal
}

// SequenceMode is the value of mtm.sequence_mode for sessions that have none of their own; empty: step. mtm.default_sequence_mode() agrees.
func (s Settings) SequenceMode() string {
	if s.Route() == RouteLeader {
		return "dense"
	}
	return s[SettingSequenceMode]
}

// XIDRange is the transaction IDs with which a leader may commit, from First and below Limit. A node that is to follow it passes Limit.
type XIDRange struct {
	Leader       mtm.NodeID
	First, Limit uint64
}

// String is the value of SettingXIDRange.
func (r XIDRange) String() string { return fmt.Sprintf("%d %d %d", r.Leader, r.First, r.Limit) }

// XIDRange is the last that a leader has claimed; zero: none has.
func (s Settings) XIDRange() (r XIDRange) {
	if text := s[SettingXIDRange]; text != "" {
		_, _ = fmt.Sscan(text, &r.Leader, &r.First, &r.Limit) // only String writes it
	}
	return r
}
