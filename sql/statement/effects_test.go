package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEffectsInSourceText(t *testing.T) {
	for source, want := range map[string]Effects{
		"BEGIN NOTIFY jobs; END":                       Unpreparable,
		"notify \"Jobs\", 'x'":                         Unpreparable,
		"EXECUTE 'LISTEN ' || channel":                 Obscure,
		"PERFORM pg_catalog.\"pg_notify\" ('a', 'b')":  Unpreparable,
		"CREATE TEMPORARY TABLE x ()":                  Unpreparable | MakesTemporary,
		"BEGIN NULL; EXCEPTION\n WHEN others THEN END": Undoes,
		"SELECT pg_try_advisory_lock(1)":               SessionLock,
		"-- notify the owner\nSELECT temp, notify FROM readings; RAISE EXCEPTION 'when'": 0,
	} {
		require.Equal(t, want, ReadCode(source).Effects, source)
	}
}

func TestWhenCodeRuns(t *testing.T) {
	for text, want := range map[string]Timing{
		"create table n as select f()":                                                       Direct,
		"create table n (a int generated always as identity, b int default f())":             Stored,
		"create trigger g after insert on n referencing new table as m execute function f()": Stored,
		"prepare p as select f()":                                                            Stored,
		"explain analyze execute p":                                                          Prepared,
	} {
		stmts, ok := Split(text)
		require.True(t, ok)
		require.Equal(t, want, stmts[0].Timing, text)
	}
}

func TestOwnSlotsAreRefused(t *testing.T) {
	for text, want := range map[string]Kind{
		"select pg_drop_replication_slot('mtm')":                                    Refused,
		"select * from pg_catalog.pg_logical_slot_get_changes('mtm_1', null, null)": Refused,
		"select pg_drop_replication_slot('mtmine')":                                 Read,
		"select * from pg_logical_slot_peek_changes('mtm', null, null)":             Read,
	} {
		stmts, ok := Split(text)
		require.True(t, ok)
		require.Equal(t, want, stmts[0].Kind, text)
	}
}
