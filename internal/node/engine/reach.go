package engine

import (
	"time"

	"mtm/coordinator"
	"mtm/internal/base/remote"
)

// CallLimit extends the limit that suits a call to another node on a local network by the distance to the furthest. s may be nil.
func CallLimit(s *coordinator.Status, near time.Duration) time.Duration {
	if s == nil {
		return near
	}
	return near + remote.FirstCall(duration(s.Reach))
}
