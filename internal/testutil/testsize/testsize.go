// Package testsize lets a test be small enough for every run of CI, and large before a release.
package testsize

import (
	"os"
	"testing"
)

// Of chooses a test's volume, its pace, or its number of clients or repetitions: usual, or full with LONG=1 in the environment.
// Both must take the test through the same code.
func Of[N ~int | ~int64 | ~uint64](usual, full N) N {
	if os.Getenv("LONG") != "" {
		return full
	}
	return usual
}

// Long keeps a unit test out of make test, because it takes more than about two seconds, or needs another program than PostgreSQL.
// CI runs the test when a changed path names it, and otherwise in its turn; go test -short skips it. Call Long in the test function itself,
// not in a subtest or a helper: testcluster/testqueue finds the long tests by that line.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
}
