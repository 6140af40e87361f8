package postgres

import (
	"strconv"
	"strings"
)

// Decimal formats an OID, a transaction ID or a process ID as a query parameter.
func Decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// Decimals formats OIDs, transaction IDs or process IDs as a PostgreSQL array literal.
func Decimals(numbers []uint32) string {
	texts := make([]string, len(numbers))
	for i, n := range numbers {
		texts[i] = Decimal(n)
	}
	return "{" + strings.Join(texts, ",") + "}"
}
