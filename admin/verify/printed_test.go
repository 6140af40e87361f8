package verify

import (
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func spelled(text string) string { return strings.Join(slices.Collect(asRestored(text)), "") }

func TestARestoreChangesNoDefinition(t *testing.T) {
	for original, restored := range map[string]string{
		`CHECK (((s)::text = ANY ((ARRAY['a, ]'::character varying, 'b'::character varying])::text[])))`: `CHECK (((s)::text = ANY (ARRAY[('a, ]'::character varying)::text, ('b'::character varying)::text])))`,

		`(x = ANY ((ARRAY[1, f(2, 3)])::double precision[]))`: `(x = ANY (ARRAY[(1)::double precision, (f(2, 3))::double precision]))`,
		`f((ARRAY[])::text[], (ARRAY[(ARRAY[1])::a[]])::b[])`: `f(ARRAY[], ARRAY[(ARRAY[(1)::a])::b])`,
		`CHECK ((((n >= 1) AND (n <= 2)) AND (m > 0)))`:       `CHECK (((n >= 1) AND (n <= 2) AND (m > 0)))`,
	} {
		require.Equal(t, restored, spelled(original))
		require.Equal(t, restored, spelled(restored))
	}
	for _, kept := range []string{`((a AND b) OR c)`, `(a AND (b OR c))`, `((NOT (a AND b)) AND c)`, `'(a AND b) AND c'`, `(a AND (b`, `a) AND b]`} {
		require.Equal(t, kept, spelled(kept))
	}
}

func TestOnlyExpressionsAreRespelled(t *testing.T) {
	const nested, flat = "(a AND b) AND c", "a AND b AND c"
	require.Equal(t, readingOf("constraint", nested).version, readingOf("constraint", flat).version)
	require.NotEqual(t, readingOf("comment", nested).version, readingOf("comment", flat).version)
}

func TestLongDefinitionsDifferBeyondWhatIsShown(t *testing.T) {
	long := strings.Repeat("é", maxShown)
	a, b := readingOf("comment", "x"+long+"a"), readingOf("comment", "x"+long+"b")
	require.Equal(t, "x"+long[:maxShown-2]+"…", a.text)
	require.Equal(t, a.text, b.text)
	require.NotEqual(t, a.version, b.version)
}

// requireLinear stands for time too: a text that is copied or hashed again and again is allocated as often.
func requireLinear(t *testing.T, text string) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	readingOf("view", text)
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20+400*len(text)), "%.40q", text)
}

// shapes are texts that begin with the first part, and repeat the second and the fourth.
var shapes = [][4]string{
	{"a AND ", "(", "", ")"}, {"", "(a AND ", "b", ")"}, {"", "(ARRAY[", "1", "])::t[]"}, {"(ARRAY[", ", ", "])::", "t"},
	{"(ARRAY[", "1, ", `])::"`, "t"}, {" AND ", "'", `"`, "]"}, {"ARRAY[", "[", "", ")"},
}

func shaped(shape [4]string, times int) string {
	return shape[0] + strings.Repeat(shape[1], times) + shape[2] + strings.Repeat(shape[3], times)
}

func TestAnyPrintedTextIsCheap(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(1 << 20))
	for _, shape := range shapes {
		requireLinear(t, shaped(shape, 50_000)+"[]")
	}
}

func FuzzAsRestored(f *testing.F) {
	for _, shape := range shapes {
		f.Add(shape[0], shape[1], shape[2], shape[3])
	}
	f.Fuzz(func(t *testing.T, first, opening, middle, closing string) {
		shape := [4]string{first, opening, middle, closing}
		requireLinear(t, shaped(shape, 20_000/(1+len(opening)+len(closing))))
		if text := shaped(shape, 2); !strings.Contains(text, "ARRAY[") {
			bare := strings.NewReplacer("(", "", ")", "").Replace
			require.Equal(t, bare(text), bare(spelled(text)), "only parentheses may go")
		}
	})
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
