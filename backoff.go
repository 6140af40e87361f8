package mtm

// Backoff returns the delay after the nth consecutive failure: first for n <= 1, then doubled each time up to limit.
// Both first and limit must be positive.
func Backoff[D ~int64](first, limit D, n int) D {
	doublings := max(n, 1) - 1
	if first > limit>>doublings {
		return limit
	}
	return first << doublings
}
