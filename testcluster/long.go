package testcluster

import (
	"testing"

	"mtm/internal/testutil/testsize"
)

// Long marks a cluster test that takes minutes, so that go test -short skips it. Call it in the test function itself, not in a subtest or a
// helper: testcluster/testqueue finds the long tests by that line, as it does those that call t.Parallel.
func Long(t testing.TB) {
	t.Helper()
	testsize.Long(t)
}
