package admin

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheChosenDonorComesFirst(t *testing.T) {
	online := []Node{{ID: 1}, {ID: 2}, {ID: 3}}
	require.Equal(t, []Node{{ID: 2}, {ID: 3}, {ID: 1}}, AddOptions{Donor: 2, OtherDonors: true}.order(online))
	require.Equal(t, []Node{{ID: 2}}, AddOptions{Donor: 2}.order(online))
	require.Empty(t, AddOptions{Donor: 4}.order(online))
}
