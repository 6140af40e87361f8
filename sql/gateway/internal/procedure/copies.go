package procedure

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Statement is a client's CALL or DO that is about to be bound.
type Statement struct {
	source source
	first  int // the token CALL or DO
	// The rest is what the session has answered to Probe.
	path       string
	resolution int64
	wrote      bool
	converted  bool // the client's encoding is not the database's

	// Redirects reports whether a call of that advisory lock function is to go to schema mtm.
	Redirects func(function string) bool
	// Always is true if the statement is to get hooks although it reaches no COMMIT, because a later one of its transaction may.
	Always bool
}

// Read returns false unless text is a CALL or DO that could get hooks. whole is false if only its beginning can be tokenized.
func Read(text string, whole bool) (st Statement, ok bool) {
	if whole {
		st.source, ok = lex(text)
	}
	if !ok {
		st.source, ok = lex(plan.CallHead(text))
	}
	for st.source.At(st.first) == ';' {
		st.first++
	}
	return st, ok && st.source.leads(st.first)
}

var probe = plan.Once(`SELECT pg_catalog.concat_ws(' ', pg_catalog.current_setting('client_encoding'), pg_catalog.current_setting('standard_conforming_strings'),
	pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL, mtm.resolution($1, path), pg_catalog.encode(pg_catalog.convert_to(path::pg_catalog.text, pg_catalog.getdatabaseencoding()), 'hex'))
	FROM pg_catalog.current_schemas(true) path`)

// Probe returns the query that shows how the session would read and resolve the statement. PostgreSQL reports settings only at a Sync.
func (st *Statement) Probe() plan.Step {
	c, _, _ := st.source.callee(st.first)
	return probe.With(cmp.Or(c.written, "mtm.none"))
}

// Probed takes the result of Probe, and corrects settings by it.
func (st *Statement) Probed(answer string, settings *plan.Settings) error {
	fields := strings.Split(answer, " ")
	if len(fields) != 5 {
		return fmt.Errorf("unexpected answer %q about a procedure", answer)
	}
	settings.Set("client_encoding", fields[0])
	settings.Set("standard_conforming_strings", fields[1])
	path, err := hex.DecodeString(fields[4])
	if st.path, st.wrote, st.converted = string(path), fields[2] == "t", settings.Converts(); err == nil {
		st.resolution, err = strconv.ParseInt(fields[3], 10, 64)
	}
	return err
}

// SeeCopies has the session notice the copies that were made since its transaction began. PostgreSQL updates its caches when it locks an object.
var SeeCopies = plan.Once("SELECT pg_catalog.pg_get_object_address('schema', '{mtm}', '{}')")

// Hooks makes a Statement run code with hooks.
type Hooks struct {
	Patches []statement.Patch
	names   *strings.Replacer
}

// Restore puts the originals' names into an ErrorResponse or NoticeResponse.
func (h *Hooks) Restore(msg []byte) []byte {
	b, at := wire.Begin(nil, msg[0])
	return wire.End(append(b, h.names.Replace(string(msg[5:]))...), at)
}

// calleesSQL selects the routines that a CALL of $1 may mean on the path $2.
const calleesSQL = `SELECT r.oid, c.schema, r.proname, substr(('123456789' || r.proname)::name, 10), r.prokind = 'p',
		(SELECT lanname = 'plpgsql' FROM pg_language WHERE oid = r.prolang) AND NOT r.prosecdef AND r.proconfig IS NULL,
		r.proargtypes::text, coalesce(r.proallargtypes, ARRAY(SELECT unnest(r.proargtypes))), coalesce(r.proargnames, '{}'), r.pronargdefaults, r.provariadic, r.prosrc,
		(SELECT mtm.resolution($1, $2::text::name[]))
	FROM mtm.callees($1, $2::text::name[]) c, LATERAL (SELECT (c.routine).*) r ORDER BY c.place, r.oid`

var errReplaced = mtm.Conflict("The procedure was replaced concurrently.")

// Hook makes sure of the copies that the statement needs. The result is nil if it can end no transaction, or cannot be given hooks.
func (st *Statement) Hook(ctx context.Context, lookups *own.Conn) (hooks *Hooks, err error) {
	err = lookups.Use(ctx, func(ctx context.Context, conn *pgx.Conn) (failure error) {
		w := newRewriter(st, func(written string) []original {
			rows, _ := conn.Query(ctx, calleesSQL, written, st.path)
			found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[original])
			failure = cmp.Or(failure, err)
			return found
		})
		patches, top, ok := w.statement()
		switch stale := top != nil && top.originals[0].Resolution != st.resolution; {
		case failure != nil, !ok, stale && st.wrote: // only the session sees what its transaction has changed
			return failure
		case stale:
			return errReplaced
		}
		var batch pgx.Batch
		var names []string
		for _, f := range w.families() {
			batch.Queue("SELECT mtm.keep_copies($1, $2, $3, $4)", f.name, f.identity, f.oids(), f.copies)
			names = append(names, f.call(), " "+f.written, "mtm."+pgx.Identifier{f.name}.Sanitize(), f.written, "mtm."+f.name, f.written, f.name, f.written)
		}
		hooks = &Hooks{patches, strings.NewReplacer(names...)}
		if batch.Len() == 0 {
			return nil
		}
		return conn.SendBatch(ctx, &batch).Close()
	})
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		err = &mtm.Error{Code: refusal.Code, Msg: refusal.Message, Detail: refusal.Detail, Hint: refusal.Hint}
	}
	return hooks, err
}
