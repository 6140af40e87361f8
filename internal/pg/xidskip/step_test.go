package xidskip

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStepsAreSafeAndEndAtTheTarget(t *testing.T) {
	const perPage = 1 << 15
	ids := []uint64{700, 750, perPage, 1<<31 + 5, 1<<32 - 1, 1<<32 + 3, 1<<32 + 720, 1<<32 + 3<<30, 40<<32 - perPage, 40<<32 + 9}
	for i, from := range ids {
		for _, target := range ids[i+1:] {
			c := control{next: from, perPage: perPage}
			for steps := 0; c.next < target; steps++ {
				require.Less(t, steps, 4)
				before := c.next
				c.oldest = uint32(before)
				c.next = c.step(target)
				require.Greater(t, c.next, before)
				require.Less(t, c.age(), uint32(1_600_000_000))
				require.GreaterOrEqual(t, uint32(c.next), uint32(3))
				require.True(t, c.age() == 0 || c.next%perPage == 0, "the commit log has no page for %d", c.next)
			}
			require.Less(t, c.next-target, uint64(2*perPage))
		}
	}
}
