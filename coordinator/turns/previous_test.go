package turns_test

import (
	"testing"

	"mtm/coordinator/turns"
)

func TestBesideThePreviousReleaseTheTurnIsKeptForLonger(t *testing.T) {
	n := holding(t, turns.Request{})
	n.SetPrevious(true)
	n.Recalled(n.now)
	n.lapsesAfter(turns.MarkLimit)
}
