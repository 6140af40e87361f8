package pgpool

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNoMoreThanSizePlacesAreTaken(t *testing.T) {
	var ps places
	for _, u := range declared {
		for range Size {
			ps.try(u)
		}
	}
	require.Len(t, ps.taken, Size)
	require.GreaterOrEqual(t, sharedPlaces(), 6, "capture's monitor and slot, the sweep and a watchdog may keep theirs for long")
}

func TestReservedPlacesAreLeftWhenTheSharedAreTaken(t *testing.T) {
	var ps places
	for range sharedPlaces() {
		require.NotNil(t, ps.try(Question))
	}
	ended, end := context.WithCancel(t.Context())
	end()
	for _, u := range declared {
		for range u.reserved {
			require.NotNil(t, ps.try(u), u.App)
		}
		if _, err := ps.take(ended, u); u.outside {
			require.NoError(t, err, u.App)
		} else {
			require.ErrorContains(t, err, "no session for "+u.App)
		}
	}
}
