package verify

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestARestoreChangesNoDefinition(t *testing.T) {
	for original, restored := range map[string]string{
		`CHECK (((s)::text = ANY ((ARRAY['a, ]'::character varying, 'b'::character varying])::text[])))`: `CHECK (((s)::text = ANY (ARRAY[('a, ]'::character varying)::text, ('b'::character varying)::text])))`,

		`(x = ANY ((ARRAY[1, f(2, 3)])::double precision[]))`: `(x = ANY (ARRAY[(1)::double precision, (f(2, 3))::double precision]))`,
		`CHECK ((((n >= 1) AND (n <= 2)) AND (m > 0)))`:       `CHECK (((n >= 1) AND (n <= 2) AND (m > 0)))`,
	} {
		require.Equal(t, restored, asRestored(original))
		require.Equal(t, restored, asRestored(restored))
	}
	for _, kept := range []string{`((a AND b) OR c)`, `(a AND (b OR c))`, `((NOT (a AND b)) AND c)`, `'(a AND b) AND c'`, `(a AND (b`, `a) AND b]`} {
		require.Equal(t, kept, asRestored(kept))
	}
}

func TestStepsGrowBeyondWhatEachCostsAnyway(t *testing.T) {
	for _, fixed := range []time.Duration{time.Millisecond, time.Second, time.Minute} {
		c := Cursor{Size: firstRows}
		for range 40 {
			c.advance(c.Size, firstRows, fixed+time.Duration(c.Size)*10*time.Microsecond)
		}
		work := time.Duration(c.Size) * 10 * time.Microsecond
		require.GreaterOrEqual(t, work, fixed)
		require.Less(t, work, 4*(fixed+stepTime))
	}
}
