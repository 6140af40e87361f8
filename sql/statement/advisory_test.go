package statement

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdvisoryCallsAreRedirected(t *testing.T) {
	cache := NewCache(1 << 20)
	for text, want := range map[string]string{ // empty: unchanged
		`select pg_advisory_lock(1), pg_advisory_unlock(1)`:                `select  mtm.pg_advisory_lock(1),  mtm.pg_advisory_unlock(1)`,
		`select pg_advisory_lock(1000), pg_advisory_unlock(1)`:             `select  mtm.pg_advisory_lock(1000),  mtm.pg_advisory_unlock(1)`,
		`select"pg_advisory_lock"(1)`:                                      `select mtm."pg_advisory_lock"(1)`,
		`select PG_CATALOG . Pg_Advisory_Unlock_All /* */ ()`:              `select  mtm . Pg_Advisory_Unlock_All /* */ ()`,
		`delete from t where pg_try_advisory_xact_lock_shared($1, id)`:     `delete from t where  mtm.pg_try_advisory_xact_lock_shared($1, id)`,
		`prepare p as select pg_advisory_lock($1)`:                         `prepare p as select  mtm.pg_advisory_lock($1)`,
		`select app.pg_advisory_lock(1), 'pg_advisory_lock(1)'`:            "",
		`create view v as select pg_advisory_lock(1)`:                      "",
		`create temp view v as select pg_advisory_lock(1)`:                 "",
		`do $$ begin perform pg_advisory_lock(1); end $$`:                  "",
		`create function f() returns void return pg_advisory_xact_lock(1)`: "",
	} {
		stmts, ok := cache.Split(text)
		require.True(t, ok, text)
		require.Equal(t, cmp.Or(want, text), Apply(text, stmts[0].Locking))
	}
}
