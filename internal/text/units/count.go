package units

import "fmt"

// Count writes a number with a noun whose plural ends in s.
func Count[N int | int64 | uint64](n N, noun string) string { return Counted(n, noun, noun+"s") }

// Counted writes a number with the words that agree with it.
func Counted[N int | int64 | uint64](n N, one, several string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, several)
}
