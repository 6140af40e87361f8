package main

import (
	"runtime"
	"runtime/metrics"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestALargeHeapIsCollectedAsEver(t *testing.T) {
	t.Setenv("GOGC", "")
	read := func(name string) uint64 {
		runtime.GC()
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	percent := read("/gc/gogc:percent")
	collectSeldom()
	require.Greater(t, read("/gc/heap/live:bytes"), uint64(spareHeap))
	require.Equal(t, percent, read("/gc/gogc:percent"))
}
