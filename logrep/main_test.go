package logrep_test

import (
	"testing"

	"mtm/logrep"
	"mtm/logrep/capture"
	"mtm/logrep/internal/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// pair is a pgtest.Pair with its capture's own type.
type pair struct {
	*pgtest.Pair
	capture *capture.Capture
}

func newPair(t testing.TB, setup ...string) *pair {
	p := &pair{}
	p.Pair = pgtest.NewPair(t, func(cfg logrep.Config, sink *pgtest.Sink) pgtest.Capturer {
		p.capture = capture.NewCapture(cfg, sink)
		return p.capture
	}, setup...)
	return p
}
