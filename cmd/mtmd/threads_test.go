package main

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThreadsFollowTheLoad(t *testing.T) {
	runtime.SetDefaultGOMAXPROCS()
	all := runtime.GOMAXPROCS(0)
	if all == 1 {
		t.Skip("one processor")
	}
	const ms = time.Millisecond
	light, middling := usage{cpu: 30 * ms, disk: 10 * ms, syncs: 50}, usage{cpu: 70 * ms}
	script := []struct {
		why     string
		used    usage // in each 100 ms
		samples int
		want    int
	}{
		{"a start uses all processors", light, calmSamples - 1, all},
		{"a light load needs one", light, 1, 1},
		{"between the limits one stays", middling, 10, 1},
		{"a busy thread gets help at once", usage{cpu: 90 * ms}, 1, all},
		{"between the limits all stay", middling, 10, all},
		{"a short lull changes nothing", light, calmSamples - 1, all},
		{"load begins the count anew", middling, 1, all},
		{"so this lull is short too", light, calmSamples - 1, all},
		{"idle", usage{}, 1, 1},
		{"waiting for the disk is load", usage{cpu: 40 * ms, disk: 40 * ms, syncs: 200}, 1, all},
		{"idle again", usage{}, calmSamples, 1},
		{"a slow disk", usage{cpu: ms, disk: 10 * ms, syncs: 2}, 1, all},
		{"idle at the end", usage{}, calmSamples, 1},
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ticks := make(chan time.Time)
	close(ticks) // always ready
	var total usage
	step, taken := 0, -1 // the first sample is the base
	govern(ctx, ticks, func() usage {
		if step < len(script) && taken == script[step].samples {
			require.Equal(t, script[step].want, runtime.GOMAXPROCS(0), script[step].why)
			step, taken = step+1, 0
		}
		var u usage
		if step < len(script) {
			u = script[step].used
		} else {
			cancel()
		}
		taken++
		total = usage{total.wall + 100*ms, total.cpu + u.cpu, total.disk + u.disk, total.syncs + u.syncs}
		return total
	})
	require.Equal(t, all, runtime.GOMAXPROCS(0), "the default returns")
}

func TestTheEnvironmentGoesFirst(t *testing.T) {
	t.Setenv("GOMAXPROCS", "2")
	require.NoError(t, governThreads(t.Context(), func() (time.Duration, int64) {
		require.FailNow(t, "it samples")
		return 0, 0
	}))
}
