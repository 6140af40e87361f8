package gateway

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The request to cancel a slow statement is sent before its rows, and arrives after them.
func TestRowsThatOvertakeACancelAreHeldBack(t *testing.T) {
	keeper, err := pgx.Connect(bg, directURL("postgres"))
	require.NoError(t, err)
	defer func() { _ = keeper.Close(bg) }()
	armed, cancelled := make(chan struct{}, 1), make(chan struct{})
	h := start(t, func(c *Config) {
		c.Cancel = func(pid int32) error {
			select {
			case <-armed:
			default:
				return nil
			}
			_, err := keeper.Exec(bg, "select pg_advisory_unlock(1)")
			assert.NoError(t, err)
			assert.Eventually(t, func() (atPrepare bool) {
				const query = "select exists (select from pg_locks where locktype = 'advisory' and objid = 2 and not granted)"
				return keeper.QueryRow(bg, query).Scan(&atPrepare) == nil && atPrepare
			}, time.Minute, time.Millisecond)
			_, err = keeper.Exec(bg, "select pg_cancel_backend($1)", pid)
			assert.NoError(t, err)
			close(cancelled)
			return nil
		}
	})
	h.run(t, `create table gated (id int);
		create function gate() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock_shared(tg_argv[0]::int); return null; end $$;
		create trigger first before insert on gated execute function gate(1);
		create constraint trigger last after insert on gated initially deferred for each row execute function gate(2)`,
		"drop table gated; drop function gate")
	r := dialRaw(t, h.addr).login()
	insert := &pgproto3.Query{String: "insert into gated select generate_series(1, 3000) returning id"}
	r.send(insert) // the second time PREPARE TRANSACTION goes out with the statement
	want := r.until("ReadyForQuery")

	_, err = keeper.Exec(bg, "select pg_advisory_lock(1), pg_advisory_lock(2)")
	require.NoError(t, err)
	failed := h.failures()
	armed <- struct{}{}
	r.send(insert)
	require.Eventually(t, func() bool { return h.failures() > failed }, time.Minute, time.Millisecond)
	<-cancelled
	_, err = keeper.Exec(bg, "select pg_advisory_unlock(2)")
	require.NoError(t, err)
	got := r.until("ReadyForQuery")
	require.Equal(t, []string{"CommandComplete INSERT 0 3000", "ReadyForQuery I"}, got[len(got)-2:])
	require.Len(t, got, len(want))
}
