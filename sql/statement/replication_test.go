package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzParseReplication(f *testing.F) {
	for text, want := range map[string]Replication{
		"IDENTIFY_SYSTEM;": {},
		`CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput (SNAPSHOT 'use')`: {Action: CreatesSlot, Slot: "a"},
		"CREATE_REPLICATION_SLOT a  TEMPORARY LOGICAL pgoutput":         {Slot: "a"},
		"\nSTART_REPLICATION SLOT Ab LOGICAL 1/a(x 'y')":                {Action: StreamsSlot, Slot: "ab", Start: 1<<32 + 10},
		"DROP_REPLICATION_SLOT a WAIT":                                  {Action: DropsSlot, Slot: "a"},
	} {
		got, ok := ParseReplication(text)
		require.True(f, ok, text)
		require.Equal(f, want, got)
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, ok := ParseReplication(text); ok {
			all, _ := Split(text)
			require.True(t, len(all) == 0 || all[0].Kind == Unknown || all[0].Kind == Refused, "a command is never SQL")
		}
	})
}

func TestFiltersOrigins(t *testing.T) {
	for options, want := range map[string]bool{
		`(a '1', origin 'none')`: true, `("origin" 'any')`: false, `("only-local")`: true, `("only-local" 'on')`: true, `("only-local" 'off')`: false,
	} {
		require.Equal(t, want, FiltersOrigins("START_REPLICATION SLOT a LOGICAL 0/0 "+options), options)
	}
}
