package gateway

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func (h *harness) logical(t *testing.T) *pgconn.PgConn {
	conn, err := pgconn.Connect(bg, h.url("postgres")+"&replication=database")
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(bg) })
	return conn
}

func TestLogicalConnectionCommitsNoWrite(t *testing.T) {
	require.NoError(t, pg.Exec("postgres", "create schema past; create table past.t (a int); create sequence past.s",
		"create function past.put() returns int language sql as 'insert into past.t values (1) returning a'"))
	defer func() { require.NoError(t, pg.Exec("postgres", "drop schema past cascade")) }()
	h := start(t)
	const writable = "begin; rollback and chain; set transaction read write; "
	for text, want := range map[string]string{
		"insert into past.t values (1)":                                                               "25006",
		"set default_transaction_read_only = off; select past.put()":                                  "25006",
		"begin; select lo_create(0); commit":                                                          "25006",
		writable + "select nextval('past.s'); rollback":                                               "25006",
		"alter system reset work_mem":                                                                 "25006",
		"commit prepared 'p'":                                                                         "25006",
		"select lo_create(0)":                                                                         "25006",
		"do 'begin commit; perform past.put(); end'":                                                  "25006",
		writable + "select past.put(); commit":                                                        "25006",
		writable + "select past.put() as begin, 1 atomic; end":                                        "25006",
		writable + "select past.put(); prepare transaction 'p'":                                       "25006",
		writable + "declare c cursor with hold for select past.put(); commit":                         "",
		"set standard_conforming_strings = off; " + writable + `select past.put(), '\''; commit; --'`: "0A000",
		"BASE_BACKUP":                                "0A000",
		"START_REPLICATION PHYSICAL 0/0":             "0A000",
		"CREATE_REPLICATION_SLOT p PHYSICAL":         "0A000",
		"select 1; DROP_REPLICATION_SLOT mtm":        "0A000",
		"DROP_REPLICATION_SLOT MTM WAIT":             "42501",
		`START_REPLICATION SLOT "mtm_2" LOGICAL 0/0`: "42501",
		"select pg_drop_replication_slot('mtm')":     "42501",
	} {
		conn := h.logical(t)
		if err := conn.Exec(bg, text).Close(); want == "" {
			require.NoError(t, err, text)
		} else {
			require.Equal(t, want, code(err), "%s: %v", text, err)
		}
		res, err := conn.Exec(bg, "rollback; select set_config('search_path', 'past', false); table t union select 1 from s where is_called").ReadAll()
		require.NoError(t, err, text)
		require.Empty(t, res[2].Rows, text)
		require.NoError(t, conn.Close(bg))
	}
}

func TestLogicalStreamEndsByTheGatewaysRules(t *testing.T) {
	for i, c := range []struct {
		end   func(*harness, *pgconn.PgConn) error
		code  string
		again bool // a new connection is accepted
	}{
		{func(_ *harness, c *pgconn.PgConn) error { return c.CancelRequest(bg) }, "57014", true},
		{func(h *harness, _ *pgconn.PgConn) error { h.Drain(true); return nil }, "57P01", false},
		{func(h *harness, _ *pgconn.PgConn) error {
			h.fake.setRefuse(&mtm.Error{Code: mtm.CodeCannotConnect, Msg: "not online"})
			return pg.Exec("postgres", "select pg_logical_emit_message(true, 'a', 'b')")
		}, "57P03", false},
	} {
		t.Run(c.code, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			h, slot := start(t), fmt.Sprint("ended", i)
			conn := h.logical(t)
			made, err := pglogrepl.CreateReplicationSlot(ctx, conn, slot, "test_decoding", pglogrepl.CreateReplicationSlotOptions{Temporary: true})
			require.NoError(t, err)
			require.NoError(t, pg.Exec("postgres", "begin isolation level repeatable read; set transaction snapshot '"+made.SnapshotName+"'; commit"))
			require.NoError(t, pglogrepl.StartReplication(ctx, conn, slot, 0, pglogrepl.StartReplicationOptions{}))
			require.False(t, h.Owns(int32(conn.PID())), "nobody would end it when it blocks another node's commit")
			require.NoError(t, c.end(h, conn))
			for err == nil {
				var msg pgproto3.BackendMessage
				msg, err = conn.ReceiveMessage(ctx)
				if e, ok := msg.(*pgproto3.ErrorResponse); ok {
					err = pgconn.ErrorResponseToPgError(e)
				}
			}
			require.Equal(t, c.code, code(err), "%v", err)
			if !c.again {
				_, err = pgconn.Connect(ctx, h.url("postgres")+"&replication=database")
				require.Equal(t, "57P03", code(err))
			}
		})
	}
}
