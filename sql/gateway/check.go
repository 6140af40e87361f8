package gateway

import (
	"context"
	"strconv"
	"strings"

	"mtm"
)

// Capture refuses a transaction that changed catalogs in a way that the other nodes would not hear of. One that commits on this node alone
// never reaches it, so the gateway has it audited first, if mtm.check_commit() says that it may have written a catalog. That function also
// tells the audit of new rows that are this node's own; an ordinary transaction has none, and goes without it.

// Audit checks the catalog writes of an open transaction that is about to commit on this node alone. sends: it must go to all nodes
// instead. An error refuses it.
type Audit func(ctx context.Context, xid uint32) (sends bool, err error)

// SetAudit says who checks such transactions. Call it before Run.
func (s *Server) SetAudit(audit Audit) { s.audit = audit }

// checked is the variant of a statement that also calls mtm.check_commit(), in a column of its own.
var checked = map[injected]injected{injEmit: injEmitChecked}

// injLocksChecked answers as injLocks does, then a blank and the check's answer.
func init() {
	injectedText[injLocksChecked] = "SELECT pg_catalog.concat(" + strings.TrimPrefix(injectedText[injLocks], "SELECT ") + ", ' ', mtm.check_commit())"
}

// withCheck is the variant with the check if that is wanted and schema mtm has it, and else plain.
// It has not before a cluster is made. Between the start of a newer
// mtmd and its upgrade of the schema, there may be no audit, and every commit needs the check. Only then is PostgreSQL asked each time.
func (s *Server) withCheck(plain, variant injected, wanted bool) injected {
	if s.own == nil {
		return plain
	}
	if !s.hasCheck.Load() {
		audited, _ := s.own.holds("SELECT to_regprocedure('mtm.mark(text)') IS NOT NULL")
		s.hasCheck.Store(audited)
		if !audited {
			found, err := s.own.holds("SELECT to_regprocedure('mtm.check_commit()') IS NOT NULL")
			wanted = found || err != nil
		}
	}
	if !wanted {
		return plain
	}
	return variant
}

// emitStatement is injEmit, with the check if the transaction may have made a temporary schema or the settings of a database.
func (s *session) emitStatement() injected {
	s.mu.Lock()
	alters := s.tx.block.alters
	s.mu.Unlock()
	return s.srv.withCheck(injEmit, checked[injEmit], alters || s.commit.heldLast)
}

// auditPlain has a transaction audited that would commit as f says. xid is the answer of mtm.check_commit().
func (s *session) auditPlain(ctx context.Context, f fate, xid string) (fate, *mtm.Error) {
	if f == fatePrepare || xid == "" || s.srv.audit == nil {
		return f, nil
	}
	id, err := strconv.ParseUint(xid, 10, 32)
	if err != nil {
		return f, &mtm.Error{Code: "XX000", Msg: "PostgreSQL returned no transaction ID", Err: err}
	}
	sends, err := s.srv.audit(ctx, uint32(id))
	switch {
	case err != nil:
		return f, asError(err)
	case sends:
		return fatePrepare, nil
	}
	return f, nil
}
