package referee

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/generations"
	"mtm/internal/testutil/releases"
)

// TestStoresOfReleasesOpenWhole compares the status with the one that the release's referee gave last.
func TestStoresOfReleasesOpenWhole(t *testing.T) {
	releases.Each(t, func(t *testing.T, r releases.Release) {
		var want Status
		require.NoError(t, json.Unmarshal([]byte(r.Read(t, releases.RefereeStatus)), &want))
		require.Equal(t, "granted", want.Status)
		require.Contains(t, r.Read(t, releases.RefereeDir+"/state.db"), fmt.Sprintf(`{"version":%d,`, r.Referee))

		st, state, err := openStore(r.Unpack(t, releases.RefereeDir), want.Cluster)
		require.NoError(t, err)
		s := &Server{cfg: ServerConfig{Cluster: want.Cluster, Version: want.Version}, rules: generations.NewArbiter(state)}
		require.Equal(t, want, s.Status())
		require.NoError(t, st.close())
	})
}
