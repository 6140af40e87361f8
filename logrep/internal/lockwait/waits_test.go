package lockwait

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// Row n has an x for each held mode that excludes wanted mode n (PostgreSQL manual, 13.3). Mode 0 is any that tables do not have.
func TestWhichLocksOfAPreparedTransactionAreInTheWay(t *testing.T) {
	for wanted, row := range []string{"xxxxxxxxx", "........x", ".......xx", ".....xxxx", "....xxxxx", "...xx.xxx", "...xxxxxx", "..xxxxxxx", "xxxxxxxxx"} {
		for held, mark := range row {
			w := Wait{wanted: mtm.LockMode(wanted), held: mtm.LockMode(held)}
			require.Equal(t, mark == 'x', w.Conflicts(), "%v behind %v", w.wanted, w.held)
		}
	}
}
