package audit

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// Auditor audits transactions of one database. The zero value is ready. One goroutine may use it.
type Auditor struct {
	installed bool // schema mtm writes marks
	files     map[wal.File]relation
}

// relation is what a file belongs to.
type relation struct {
	name   catalog
	common bool // a catalog that must be equal on all nodes
	marks  bool // mtm.said
}

// maxFiles bounds Auditor.files between transactions. A catalog gets a new file with each VACUUM FULL.
const maxFiles = 1000

// Verdict is the result for a transaction that passes.
type Verdict struct {
	Sends   bool // it has something for the other nodes, so it cannot commit on this node alone
	Defines bool // it has written a common catalog

	Large *LargeObjects // must be sent; nil: nothing
}

// Check audits transaction xid, which is open or prepared and has done what log says. An *mtm.Error refuses it.
// conn is a superuser's session with an empty search_path.
//
// A schema mtm that is not upgraded yet writes no marks, and refuses such transactions by itself: then everything passes.
func (a *Auditor) Check(ctx context.Context, conn *pgconn.PgConn, xid uint32, log []wal.CatalogEntry) (Verdict, error) {
	if len(log) == 0 {
		return Verdict{}, nil
	}
	if !a.installed {
		rows, err := postgres.Query(ctx, conn, "SELECT WHERE to_regprocedure('mtm.mark(text)') IS NOT NULL")
		if a.installed = len(rows) > 0; !a.installed {
			return Verdict{}, err
		}
	}
	if err := a.nameFiles(ctx, conn, log); err != nil {
		return Verdict{}, err
	}
	k, writes := follow(log, a.files)
	large := k.takeLarge()
	verdict := Verdict{Sends: k.sends || large != nil, Defines: writes > 0, Large: large}
	switch {
	case k.rewritten:
		return verdict, errRewritten
	case writes == 0:
		return verdict, nil
	case k.changed != "":
		return verdict, errChanged(k.changed)
	case k.broken || len(k.spans) > 0:
		return verdict, ErrUnannounced
	case large != nil && k.replaysLarge:
		return verdict, errLargeAndOwned
	case large != nil:
		if err := large.checkFiles(ctx, conn); err != nil {
			return verdict, err
		}
	}
	return verdict, checkLoose(ctx, conn, xid, k)
}

// checkLoose refuses the writes that no mark accounts for, unless they concern this node alone.
func checkLoose(ctx context.Context, conn *pgconn.PgConn, xid uint32, k *walk) (err error) {
	m := maintenance{rewrites: rewrites(k.loose), statistics: k.statistics, newFiles: slices.ContainsFunc(k.loose, func(w *write) bool { return w.newFile })}
	left := slices.DeleteFunc(k.loose, plainlyLocal)
	if len(left) == 0 && len(k.withRoles) == 0 {
		return nil
	}
	if m.facts, err = readFacts(ctx, conn, xid, slices.Concat(left, k.withRoles)); err != nil {
		return err
	}
	left = slices.DeleteFunc(left, m.local)
	for _, w := range k.withRoles { // mtm.tell_roles does not compare all that UPDATE can change
		if m.direct[w.catalog] && !m.local(w) {
			left = append(left, w)
		}
	}
	if len(left) == 0 {
		return nil
	}
	return refusal(left, m.facts)
}

const fileSQL = `SELECT relname, oid = ANY (mtm.common_catalogs()), oid = 'mtm.said'::regclass FROM pg_class WHERE oid = pg_filenode_relation($1::oid, $2::oid)`

// nameFiles makes a.files know the files that log writes to, but for those that the transaction has made.
func (a *Auditor) nameFiles(ctx context.Context, conn *pgconn.PgConn, log []wal.CatalogEntry) error {
	if a.files == nil || len(a.files) > maxFiles {
		a.files = map[wal.File]relation{}
	}
	made := map[wal.File]bool{}
	for _, e := range log {
		made[e.File] = made[e.File] || e.Op == wal.Created || e.Op == wal.CreatedInit
		if _, known := a.files[e.File]; known || made[e.File] {
			continue
		}
		rel, err := relationOf(ctx, conn, e.File)
		if err != nil {
			return err
		}
		a.files[e.File] = rel
	}
	return nil
}

// relationOf fails if f belongs to no relation any more.
func relationOf(ctx context.Context, conn *pgconn.PgConn, f wal.File) (relation, error) {
	rows, err := postgres.Query(ctx, conn, fileSQL, strconv.FormatUint(uint64(f.Tablespace), 10), strconv.FormatUint(uint64(f.Node), 10))
	if err != nil {
		return relation{}, fmt.Errorf("find the relation of file %d: %w", f.Node, err)
	}
	if len(rows) == 0 {
		return relation{}, errRewritten
	}
	return relation{name: catalog(rows[0][0]), common: string(rows[0][1]) == "t", marks: string(rows[0][2]) == "t"}, nil
}
