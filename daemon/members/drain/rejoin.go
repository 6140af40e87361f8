package drain

import (
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

// A node that is not online lets clients log in, and fails their statements. From a drain until it is online again it refuses the login
// instead, also across a restart, so that clients with several hosts keep going elsewhere while it catches up.

// awayKey marks that time in the journal's state.
const awayKey = "drained"

// State is durable (journal.Journal).
type State interface {
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// Restore takes over from a process that was drained. Call it before the gateway runs, if the node belongs to a cluster.
func (svc *Service) Restore() error {
	mark, err := svc.cfg.State.Get(awayKey)
	svc.away = len(mark) > 0
	svc.cfg.Sessions().RefuseUnlessOnline(svc.away)
	return err
}

// setAway is for Run's goroutine. A mark that cannot be written costs only failed statements after a restart.
func (svc *Service) setAway(away bool) {
	svc.away = away
	svc.cfg.Sessions().RefuseUnlessOnline(away)
	var mark []byte
	if away {
		mark = []byte("yes")
	}
	if err := svc.cfg.State.Put(awayKey, mark); err != nil {
		svc.cfg.Log.Warn("could not persist whether the node is drained", logkey.Error, err)
	}
}

func (svc *Service) online() bool {
	s := svc.cfg.Core.Status()
	return s != nil && s.Status == mtm.StatusOnline && !s.Out
}
