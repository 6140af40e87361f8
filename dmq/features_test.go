package dmq

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/proto"
)

func TestAPeerThatLacksARequiredFeatureIsRefused(t *testing.T) {
	dir, n, as := alone(t)
	cc := as(dir, "node-2")
	for bit := proto.Features(1); bit < proto.Required; bit <<= 1 {
		if !proto.Required.Has(bit) {
			continue
		}
		h := hello()
		h.Features = uint64(proto.Supported &^ bit)
		_, err := greet(t, cc, h)
		require.ErrorContains(t, err, "node 2 "+proto.TooOld)
	}
	require.Equal(t, "node 2 "+proto.TooOld, n.link(2).snapshot().LastError)

	_, err := greet(t, cc, hello())
	require.NoError(t, err, "it has been upgraded to the previous release")
	require.Equal(t, proto.Required, n.Features(2))
	require.NotContains(t, n.link(2).snapshot().LastError, proto.TooOld)
}
