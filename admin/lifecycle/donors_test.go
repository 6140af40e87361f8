package lifecycle

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
)

func TestTheChosenDonorComesFirst(t *testing.T) {
	online := []admin.Node{{ID: 1}, {ID: 2}, {ID: 3}}
	require.Equal(t, []admin.Node{{ID: 2}, {ID: 3}, {ID: 1}}, AddOptions{Donor: 2, OtherDonors: true}.order(online))
	require.Equal(t, []admin.Node{{ID: 2}}, AddOptions{Donor: 2}.order(online))
	require.Empty(t, AddOptions{Donor: 4}.order(online))
}
