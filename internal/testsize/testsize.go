// Package testsize lets a test be small enough for every run of CI, and large before a release.
package testsize

import "os"

// Of chooses a test's volume, its pace, or its number of clients or repetitions: usual, or full with LONG=1 in the environment.
// Both must take the test through the same code.
func Of[N ~int | ~int64 | ~uint64](usual, full N) N {
	if os.Getenv("LONG") != "" {
		return full
	}
	return usual
}
