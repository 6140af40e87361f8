package engine

import (
	"time"

	"mtm/coordinator"
	"mtm/internal/network/remote"
)

// CallLimit returns the timeout for a call to another node: near, the timeout for a local network, extended by the latency to the
// furthest peer. s may be nil.
func CallLimit(s *coordinator.Status, near time.Duration) time.Duration {
	if s == nil {
		return near
	}
	return near + remote.FirstCall(duration(s.Reach))
}
