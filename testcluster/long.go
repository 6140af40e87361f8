package testcluster

import "testing"

// Long gives a test to make test-long, and skips it with -short. Call it in the test function itself, not in a subtest or a helper:
// scripts/test.sh finds the long tests by that line, as it does those that call t.Parallel.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
}
