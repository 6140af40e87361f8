package procedure

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Slots numbers the calls that run on one PostgreSQL server. A number names a file that is never removed, so the lowest free one is used.
type Slots struct {
	mu   sync.Mutex
	used []bool
}

func (s *Slots) take() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot := slices.Index(s.used, false)
	if slot < 0 {
		slot, s.used = len(s.used), append(s.used, false)
	}
	s.used[slot] = true
	return slot
}

func (s *Slots) free(slot int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used[slot] = false
}

// Caller is a session that is about to call.
type Caller struct {
	PID   int32
	Slots *Slots
	// Lookups makes and drops the copies. Signals gives the orders, and must not wait for locks.
	Lookups, Signals *own.Conn
}

// Call is a client's CALL or DO whose code has hooks.
type Call struct {
	// Patch makes the client's statement run that code.
	Patch statement.Patch

	caller Caller
	slot   int
	secret string
	names  *strings.Replacer

	mu     sync.Mutex
	orders int
	closed bool
}

// originalsSQL selects the procedures with name $1 in schema $2 or, if that is empty, those that are visible on the path $3.
const originalsSQL = `SELECT DISTINCT ON (proargtypes::oid[]) oid,
		(SELECT lanname = 'plpgsql' FROM pg_language WHERE oid = prolang) AND NOT prosecdef AND proconfig IS NULL, provariadic <> 0,
		coalesce(proargnames, array_fill(''::text, ARRAY[pronargs::int])), prosrc
	FROM pg_proc, unnest(CASE $2::text WHEN '' THEN $3::text::oid[] ELSE ARRAY(SELECT oid FROM pg_namespace WHERE nspname = $2) END) WITH ORDINALITY s (schema, n)
	WHERE proname = $1::name AND pronamespace = schema AND prokind = 'p' ORDER BY proargtypes::oid[], n`

// Begin makes the copies for the statement text. path has the OIDs of the schemas on the session's search_path, as an array in SQL. The result is
// nil if the statement can end no transaction, or schema mtm is too old to let it. Otherwise the caller must call Close.
func (c Caller) Begin(ctx context.Context, text, path string) (*Call, error) {
	call, needed := &Call{caller: c, slot: c.Slots.take(), secret: rand.Text()}, false
	err := c.Lookups.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL synchronous_commit = off"},
			func(tx pgx.Tx) (err error) {
				needed, err = call.copy(ctx, tx, text, path)
				return err
			})
	})
	if err == nil && needed {
		if err = call.Give(ctx, Order{}); err == nil {
			return call, nil
		}
	}
	c.Slots.free(call.slot)
	return nil, err
}

func (c *Call) copy(ctx context.Context, tx pgx.Tx, text, path string) (needed bool, failure error) {
	if err := tx.QueryRow(ctx, "SELECT to_regproc('mtm.at_commit') IS NOT NULL").Scan(&needed); err != nil || !needed {
		return false, err
	}
	w := rewriter{slot: c.slot, prefix: fmt.Sprintf("call_%d_%s_", c.slot, strings.ToLower(rand.Text()[:8]))}
	w.find = func(to callee) []original {
		rows, _ := tx.Query(ctx, originalsSQL, to.name, to.schema, path)
		found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[original])
		failure = cmp.Or(failure, err)
		return found
	}
	if c.Patch, needed = w.statement(text); !needed || failure != nil {
		return false, failure
	}
	c.names = strings.NewReplacer(w.written...)
	var batch pgx.Batch
	batch.Queue("SELECT mtm.drop_copies($1)", c.slot)
	for _, p := range w.copies {
		batch.Queue("SELECT mtm.copy_procedure($1, $2, $3)", p.original, p.name, p.source)
	}
	return true, tx.SendBatch(ctx, &batch).Close()
}

// Restore puts the originals' names into an ErrorResponse or NoticeResponse, and takes the outermost code out of its context.
func (c *Call) Restore(msg []byte) []byte {
	if where := wire.Field(msg[5:], 'W'); strings.Contains(where, outermostMark) {
		where = where[:strings.LastIndex(where, outermostMark)]
		msg = wire.SetField(msg, 'W', where[:max(strings.LastIndexByte(where, '\n'), 0)])
	}
	b, at := wire.Begin(nil, msg[0])
	return wire.End(append(b, c.names.Replace(string(msg[5:]))...), at)
}

// Close drops the copies, and ends a hook that still waits. It may be called again.
func (c *Call) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	c.closed = true
	defer c.caller.Slots.free(c.slot)
	return c.caller.Lookups.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT set_config('synchronous_commit', 'off', true), mtm.give_order($1, ''), mtm.drop_copies($1)", c.slot)
		return err
	})
}
