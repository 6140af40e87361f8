package capture

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/nodestate"
)

var (
	errNameRetired = mtm.Conflict("An object or an enum label that it may name was dropped or renamed concurrently.")
	errNameInUse   = mtm.Conflict("It drops or renames an object or an enum label that a committing transaction may name.")
)

const (
	// writersWait bounds how long local DDL that renames or drops an object waits for committing transactions that may use the old name. The
	// replication stream is held up meanwhile.
	writersWait = 500 * time.Millisecond
	writersPoll = 5 * time.Millisecond
	recheckWait = 2 * time.Second
)

// heldTypesSQL lists the types $1, the types of the generated columns of the tables $2, and all types that those contain. It returns at least
// one row, and each row also has the filenodes of mtm.said and pg_authid.
const heldTypesSQL = `WITH RECURSIVE held (type) AS (SELECT unnest($1::oid[] || 0::oid || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = ANY ($2::oid[]) AND attgenerated = 's'))
	UNION SELECT unnest(ARRAY[typbasetype, typelem] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
		UNION ALL SELECT rngsubtype FROM pg_range WHERE type IN (rngtypid, rngmultitypid))) FROM held, LATERAL (SELECT * FROM pg_type WHERE oid = type OFFSET 0) t)
	SELECT type, pg_relation_filenode('mtm.said'), pg_relation_filenode('pg_authid') FROM held`

// namedTxn is a committing transaction of this node that names objects in its DDL, or in values such as regclass and enum labels. If concurrent DDL
// renames or drops one of the objects, one of the two transactions must wait or abort.
type namedTxn struct {
	capture *Capture
	gid     mtm.GID
	xid     uint32
	names   writtenNames
	tables  []uint32
}

// checkNames returns an error, which aborts t, if t's DDL or values (such as regclass or enum values) may name an object that concurrent DDL has
// renamed or dropped. It skips a transaction from before this process started: either that is already in mtm's journal, or no other node knows of it
// and it is rolled back. The caller holds logMu.
func (s *captureStream) checkNames(ctx context.Context, t *capturedTxn, gid mtm.GID, xid uint32, end mtm.LSN) error {
	if w := &t.names; end <= s.began || w.words == nil && w.named == nil && w.types == nil && !w.derives || s.log.Transaction(xid) == nil {
		return nil
	}
	named := &namedTxn{capture: s.Capture, gid: gid, xid: xid, names: t.names, tables: slices.Collect(maps.Keys(t.wrote))}
	t.names = writtenNames{} // named now owns the collected names, and other goroutines will read them
	if looks := s.cfg.Catalog.Naming.Enter(gid, named); looks != s.looks {
		if err := s.readFlushedWAL(ctx); err != nil {
			return err
		}
		s.looks = looks
	}
	outdated, err := named.outdatedIn(ctx, s.log, s.lists)
	if outdated {
		s.cfg.Catalog.Naming.Leave(gid)
		return errNameRetired
	}
	return err
}

// awaitWriters delays a transaction that renames or drops objects until the committing transactions that may use the old names, in DDL or regclass
// values, are finished. Otherwise another node could apply the rename first, and then not find those names. It returns errNameInUse on a timeout. The
// caller holds logMu, which is released during the wait.
func (s *captureStream) awaitWriters(ctx context.Context, gid mtm.GID, xid uint32) error {
	if !s.log.Transaction(xid).Retires() {
		return nil
	}
	s.logMu.Unlock() // the stream of another database may need this stream's WAL reader meanwhile
	defer s.logMu.Lock()
	deadline := time.Now().Add(writersWait)
	return s.cfg.Catalog.Naming.Await(gid, func(t nodestate.Named) bool {
		own, ok := t.(*namedTxn)
		if !ok || own.capture != s.Capture {
			return t.Outdated(ctx)
		}
		s.logMu.Lock()
		defer s.logMu.Unlock()
		outdated, err := own.outdatedIn(ctx, s.log, s.lists)
		return outdated || err != nil
	}, func(mtm.GID) error {
		if time.Now().After(deadline) {
			return errNameInUse
		}
		return await.Sleep(ctx, writersPoll)
	})
}

// Outdated implements nodestate.Named.
func (t *namedTxn) Outdated(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, recheckWait)
	defer cancel()
	outdated, err := afterWALFlush(ctx, t.capture, func(ctx context.Context, a *auditing) (bool, error) {
		a.stream.logMu.Lock()
		defer a.stream.logMu.Unlock()
		if err := a.stream.log.CatchUpOn(ctx, a.conn, a.end); err != nil {
			return false, err
		}
		return t.outdatedIn(ctx, a.stream.log, a.conn)
	})
	return outdated || err != nil
}

// outdatedIn reports whether t's DDL or column values (such as regclass or enum values) may name an object that another transaction has renamed or
// dropped, as far as log has read the WAL.
func (t *namedTxn) outdatedIn(ctx context.Context, log *wal.Reader, conn *pgconn.PgConn) (bool, error) {
	// Naming lists the committing transactions that use object names, for which DDL that renames or drops an object must wait. Decoding lags, so t
	// may have been added after it ended. Remove it if it has ended.
	if log.Transaction(t.xid) == nil {
		t.capture.cfg.Catalog.Naming.Leave(t.gid)
	}
	retired, whole := log.RetiredBeside(t.xid)
	if !whole || len(retired) == 0 {
		return !whole, nil
	}
	w := &t.names
	rows, err := postgres.Query(ctx, conn, heldTypesSQL, postgres.Decimals(w.types), postgres.Decimals(t.tables))
	if err != nil {
		return false, fmt.Errorf("look into the types that transaction %d has written: %w", t.xid, err)
	}
	held := map[string]bool{}
	for _, row := range rows {
		held[string(row[0])] = true
	}
	holds := func(oid uint32) bool { return held[postgres.Decimal(oid)] }
	anyRole, anyObject := slices.ContainsFunc(roleAliases, holds), slices.ContainsFunc(objectAliases, holds)
	return slices.ContainsFunc(retired, func(r wal.Retirement) bool {
		object, schema, _ := strings.Cut(r.Message, "/")
		switch oid, words, more := strings.Cut(object, " "); {
		case r.File.Database == 0:
			return anyRole && postgres.Decimal(r.File.Node) == string(rows[0][2])
		case postgres.Decimal(r.File.Node) != string(rows[0][1]):
			return false
		case oid == "0", oid == "1":
			return anyObject || w.words.mayName(words, more) || oid == "1" && w.mayResolve(words, more, schema)
		case words == "gone":
			return w.uses.mayName(oid, true)
		default:
			return held[oid] || w.rows || w.labels && !more
		}
	}), nil
}
