package engine

import (
	"context"
	"fmt"
	"time"

	"mtm/coordinator"
)

// This file keeps elections on hold while the operator wants it: mtmctl pause and resume.

const holdKey = "hold"

// holds reports whether elections are on hold here: a restart does not end it.
func (e *Engine) holds() (bool, error) {
	text, err := e.cfg.Journal.Get(holdKey)
	return len(text) > 0, err
}

// Pause begins or ends it. It is durable, and in force, when Pause returns.
func (e *Engine) Pause(ctx context.Context, on bool) error {
	if e.Status() == nil {
		return fmt.Errorf("node %d is not part of a running cluster", e.cfg.NodeID)
	}
	var text []byte
	if on {
		text = []byte("on")
	}
	if err := e.cfg.Journal.Put(holdKey, text); err != nil {
		return err
	}
	if on {
		e.cfg.Log.Warn("elections are paused")
	} else {
		e.cfg.Log.Info("elections are resumed")
	}
	e.mail.post(coordinator.Hold{On: on})
	again := time.NewTicker(5 * time.Millisecond)
	defer again.Stop()
	for e.Status().Held != on {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-again.C:
		}
	}
	return nil
}
