package units

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "50ms": 50 * time.Millisecond, "1h30m": 90 * time.Minute, "30min": 30 * time.Minute, " 10 s\r": 10 * time.Second,
		"1d": 24 * time.Hour, "1.5D": 36 * time.Hour, "1 day 12 hours": 36 * time.Hour, "2w": 336 * time.Hour, "-1d": -24 * time.Hour,
	} {
		got, err := ParseDuration(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "-", "10", "d", "1M", "1month", "1d5", "1,5h", "1d-1h", "1e3s", "999999d", "100000d 100000d"} {
		_, err := ParseDuration(text)
		require.Error(t, err, text)
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"16GB": 16 << 30, "16GiB": 16 << 30, "16 gb": 16 << 30, "16G": 16 << 30, "1.5Gi": 3 << 29, "1kB": 1024, "+2TB": 2 << 40, "512MiB": 512 << 20,
	} {
		got, err := ParseSize(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "16", "GB", "0GB", "-1GB", "16 bananas", "16 gigs", "1GB 1MB", "9999999TB"} {
		_, err := ParseSize(text)
		require.Error(t, err, text)
	}
}

func TestFlagsOfSubcommandsAreExtended(t *testing.T) {
	root, child := &cobra.Command{Use: "root"}, &cobra.Command{Use: "child"}
	root.AddCommand(child)
	wait, yes, dry := child.Flags().Duration("wait", 0, ""), child.Flags().Bool("yes", true, ""), child.Flags().Bool("dry", false, "")
	ExtendCommand(root)
	require.Equal(t, "--dry -h, --help help for child --wait duration --yes[=true|false] (default true)",
		strings.Join(strings.Fields(child.Flags().FlagUsages()), " "))
	require.NoError(t, child.ParseFlags([]string{"--wait", "1d", "--yes=off", "--dry"}))
	require.Equal(t, 24*time.Hour, *wait)
	require.False(t, *yes)
	require.True(t, *dry)
	require.ErrorContains(t, child.ParseFlags([]string{"--wait", "5"}), "with its unit")
	require.ErrorContains(t, child.ParseFlags([]string{"--yes=maybe"}), "true or false")
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"1d 2h", "1.5GiB", "-3ms", "1µ"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, err := ParseDuration(text); err == nil {
			again, err := ParseDuration(d.String())
			require.NoError(t, err)
			require.Equal(t, d, again)
		}
		if size, err := ParseSize(text); err == nil {
			require.Positive(t, size)
		}
	})
}
