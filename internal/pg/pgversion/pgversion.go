// Package pgversion says which versions of PostgreSQL mtm supports.
package pgversion

import "fmt"

// The major versions that are supported, and all between them.
const (
	Oldest = 15
	Newest = 19
)

// Range names them in a message.
var Range = fmt.Sprintf("%d to %d", Oldest, Newest)

// Supports reports whether a node can have that major version.
func Supports(major int) bool { return Oldest <= major && major <= Newest }

// Number is a server_version_num.
type Number int

// Parse reads a server_version such as "15.18 (Debian 15.18-1)" or "19rc1". It returns 0 for other text.
func Parse(text string) Number {
	var major, minor Number
	_, _ = fmt.Sscanf(text, "%d.%d", &major, &minor) // what is missing stays 0
	return major*10000 + minor
}

// Major is 15 for 150018.
func (n Number) Major() int { return int(n) / 10000 }

// String is "15.18" for 150018.
func (n Number) String() string { return fmt.Sprintf("%d.%d", n.Major(), n%10000) }

// advised has, for each major version that needs one, the first release that recovers all prepared transactions correctly after a crash.
var advised = [...]Number{150020, 160016, 170012, 180007}

// Advised is the oldest release that a server of version n should be updated to, or n itself.
func (n Number) Advised() Number {
	for _, first := range advised {
		if first.Major() == n.Major() {
			return max(first, n)
		}
	}
	return n
}
