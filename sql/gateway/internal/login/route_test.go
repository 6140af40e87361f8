package login

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheLeaderPortRoutesUnlessTheClientChooses(t *testing.T) {
	const begin = "\x00\x03\x00\x00user\x00app\x00"
	for _, c := range []struct {
		atLeaderPort bool
		params, want string
	}{
		{false, "", ""},
		{true, "", "leader"},
		{true, "options\x00-c work_mem=1MB\x00", "leader"},
		{true, "options\x00-c mtm.route=local\x00", "local"},
		{true, "MTM.Route\x00local\x00", "local"},
	} {
		l := &Login{AtLeaderPort: c.atLeaderPort, packet: []byte(begin + c.params + "\x00")}
		here, err := parseStartup(l.packet)
		require.NoError(t, err)
		l.applyLeaderPort(here)
		require.Equal(t, c.want, here.settings()[settingRoute], c.params)

		onLeader, err := parseStartup(l.packet)
		require.NoError(t, err)
		require.Equal(t, here.params, onLeader.params, "the leader must see the same session")
	}
}
