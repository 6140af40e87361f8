package gateway

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"mtm/internal/testutil/testsize"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/wire"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

const missing = backend.Missing

// lateCancel stands before PostgreSQL and makes it do what it does when it logs durations and a cancel request comes as a statement
// ends: it answers CommandComplete, then an error, and skips what follows an Execute up to Sync.
type lateCancel struct {
	addr  string
	after atomic.Int64 // the Execute or Query, counted from now, that is hit; less than 1: none is
}

func newLateCancel(t *testing.T) *lateCancel {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	p := &lateCancel{addr: l.Addr().String()}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", pg.Port))
			if err != nil {
				client.Close()
				return
			}
			go relayMessages(server, client, false, func(msg []byte) []byte {
				switch {
				case msg[0] == 'E' && p.after.Add(-1) == 0:
					return wire.AppendBind(msg, "", missing)
				case msg[0] == 'Q' && !control.Match(msg[5:]) && p.after.Add(-1) == 0:
					return wire.AppendQuery(nil, string(msg[5:len(msg)-1])+"; execute "+missing)
				}
				return msg
			})
			go relayMessages(client, server, true, func(msg []byte) []byte {
				if msg[0] == 'E' && bytes.Contains(msg, []byte(`"`+missing+`"`)) {
					return wire.AppendError(nil, 'E', "ERROR", &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to user request"})
				}
				return msg
			})
		}
	}()
	return p
}

// control matches a Query behind which nothing can fail in the same transaction.
var control = regexp.MustCompile("(?i)^(begin|commit|rollback|prepare)")

// relayMessages passes on what change makes of each message, until one side hangs up. A client's first has no type.
func relayMessages(dst, src net.Conn, typed bool, change func([]byte) []byte) {
	defer dst.Close()
	defer src.Close()
	for {
		head := make([]byte, 5)
		if !typed {
			head = head[:4]
		}
		if _, err := io.ReadFull(src, head); err != nil {
			return
		}
		msg := append(head, make([]byte, binary.BigEndian.Uint32(head[len(head)-4:])-4)...)
		if _, err := io.ReadFull(src, msg[len(head):]); err != nil {
			return
		}
		if typed {
			msg = change(msg)
		}
		typed = true
		if _, err := dst.Write(msg); err != nil {
			return
		}
	}
}

// TestALateCancelLeavesTheSessionInStep has a cancel request take effect behind each statement that PostgreSQL is given in turn, the gateway's own among them.
func TestALateCancelLeavesTheSessionInStep(t *testing.T) {
	testsize.Long(t)
	late := newLateCancel(t)
	h := start(t, func(c *Config) { c.Backend = late.addr })
	_, err := h.fake.pool.Exec(bg, "create table late (n int)")
	require.NoError(t, err)
	defer h.fake.pool.Exec(bg, "drop table late; delete from mtm.prepared") //nolint:errcheck // the next test would tell
	type ms = []pgproto3.FrontendMessage
	query := func(text string) ms { return ms{&pgproto3.Query{String: text}} }
	// A text that ends in a semicolon is followed by a Flush, and its answer waited for.
	batch := func(texts ...string) (out ms) {
		for _, text := range texts {
			out = append(out, pbe(strings.TrimSuffix(text, ";"))...)
			if strings.HasSuffix(text, ";") {
				out = append(out, flush)
			}
		}
		return append(out, sync_)
	}
	const insert = "insert into late values (1)"
	for name, units := range map[string][]ms{
		"simple":             {query(insert)},
		"batch":              {batch(insert)},
		"several":            {query(insert + "; select 1")},
		"pieces":             {query("begin; " + insert + "; commit; select 1")},
		"implicit pieces":    {query(insert + "; set local work_mem = '1MB'; create temp table if not exists x (); commit")},
		"block":              {query("begin"), query(insert), query("commit")},
		"batches of a block": {batch("begin"), batch(insert), batch("commit")},
		"block in one batch": {batch("begin", insert, "commit")},
		"not the last":       {batch("begin", insert, "commit", "select 1")},
		"flushed":            {batch("begin;", insert+";", "commit;", "select 1;")},
		"flushed, implicit":  {batch(insert + ";")},
		"commit of no block": {batch(insert, "commit")},
		"chain":              {batch("begin", insert, "commit and chain", "select 1"), query("rollback")},
		"simple chain":       {query("begin"), query(insert), query("commit and chain"), query("rollback")},
		"temporary":          {query("begin"), query("create temp table tmp (a int) on commit drop"), query(insert), query("commit")},
		"temporary batch":    {batch("begin", "create temp table tmp (a int) on commit drop", insert, "commit", "select 1")},
		"ddl":                {query("alter table late alter n set default 1"), query(insert)},
		"ddl batch":          {batch("begin", "alter table late alter n set default 1", insert, "commit")},
		"two-phase":          {query("begin"), query(insert), query("prepare transaction 'late'")},
		"two-phase batch":    {batch("begin", insert, "prepare transaction 'late'")},
		"read":               {query("select 1"), batch("select 1"), batch("begin", "select 1", "commit")},
		"function call":      {{&pgproto3.FunctionCall{Function: 2026, ResultFormatCode: 1}}, query(insert)}, // pg_backend_pid
	} {
		t.Run(name, func(t *testing.T) {
			for n := int64(1); ; n++ {
				_, err := h.fake.pool.Exec(bg, "truncate late; delete from mtm.prepared")
				require.NoError(t, err)
				r := dialRaw(t, h.addr).login()
				late.after.Store(n)
				var told []string
				var alone, failed bool
				for _, unit := range units {
					names := r.ask(unit)
					wrong := slices.ContainsFunc(names, func(s string) bool { return strings.HasPrefix(s, "ErrorResponse") })
					failed = failed || wrong
					alone = alone || !wrong && slices.Contains(names, "CommandComplete INSERT 0 1")
					told = append(told, names...)
				}
				fired := late.after.Swap(0) <= 0
				want := alone
				if !slices.Contains(told, "CommandComplete BEGIN") {
					require.NotContains(t, told, "ReadyForQuery E", "%d: %v", n, told)
				} else {
					want = slices.Contains(told, "CommandComplete INSERT 0 1") &&
						(slices.Contains(told, "CommandComplete COMMIT") || slices.Contains(told, "CommandComplete PREPARE TRANSACTION"))
				}
				rows := h.direct(t, "select count(*) from late") + h.rollbackPrepared(t)
				require.Equal(t, want, rows == 1, "%d: %v, %d rows", n, told, rows)
				// The session is as good as new.
				r.send(query("rollback")...)
				r.until("ReadyForQuery I")
				r.send(query("select 1")...)
				require.Equal(t, []string{"RowDescription", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
				r.send(batch("select 1")...)
				require.Contains(t, r.until("ReadyForQuery"), "CommandComplete SELECT 1")
				r.Close()
				if !fired {
					require.False(t, failed, told)
					break
				}
			}
		})
	}
}

// ask sends ms, and waits for an answer at each Flush; after an error only Sync follows.
func (r *raw) ask(ms []pgproto3.FrontendMessage) (names []string) {
	begun := 0
	for i, m := range ms {
		if m != flush {
			continue
		}
		r.send(ms[begun : i+1]...)
		begun = i + 1
		names = append(names, r.until("CommandComplete", "ErrorResponse")...)
		if strings.HasPrefix(names[len(names)-1], "ErrorResponse") {
			begun = len(ms) - 1
			break
		}
	}
	r.send(ms[begun:]...)
	return append(names, r.until("ReadyForQuery")...)
}

// rollbackPrepared rolls back what clients have prepared, and counts it.
func (h *harness) rollbackPrepared(t *testing.T) int {
	conn := <-h.fake.pool.conns
	defer func() { h.fake.pool.conns <- conn }()
	rows, err := conn.Query(bg, "select gid from pg_prepared_xacts")
	require.NoError(t, err)
	gids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	for _, gid := range gids {
		_, err := conn.Exec(bg, "rollback prepared '"+gid+"'")
		require.NoError(t, err)
	}
	return len(gids)
}
