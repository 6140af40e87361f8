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

// Auditor checks whether the catalog writes of transactions in one database can be replicated. The zero value is ready to use. An Auditor is not
// safe for concurrent use.
type Auditor struct {
	// installed is true once the SQL function mtm.mark, which logs where DDL statements begin and end, is known to exist. Without it, catalog writes
	// cannot be checked, and all pass.
	installed bool
	files     map[wal.File]relation
}

// relation describes the table or catalog to which a data file belongs, since the WAL identifies a write only by its file.
type relation struct {
	name   catalog
	common bool // the relation defines replicated objects, as pg_class does, so an unreplicated write to it may abort the transaction
	// marks is true for the table mtm.said, into which mtm's SQL code inserts marker rows that show in the WAL where DDL statements begin and end.
	marks bool
}

// maxFiles bounds the cache that maps data files to their catalogs, between transactions. A catalog gets a new file with each VACUUM FULL.
const maxFiles = 1000

// Verdict describes a transaction whose writes to system catalogs have passed the check that they leave all nodes equal.
type Verdict struct {
	Sends   bool // the transaction has changes for the other nodes, so it cannot commit on this node alone
	Defines bool // the transaction has written a catalog such as pg_class, if only for a temporary table, so its DDL messages must be authentic

	Large *LargeObjects // the changes of large objects that must be sent to the other nodes, or nil if there are none
}

// Check verifies that each catalog write of the open or prepared transaction xid, as listed in log, is either replicated or concerns only this node.
// An *mtm.Error means that the transaction must be aborted. conn must be a superuser's session with an empty search_path.
//
// The check needs the rows that schema mtm logs at the start and end of each DDL statement. A schema that is not upgraded yet logs none, and refuses
// unreplicable catalog writes by itself. Every transaction then passes.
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

// checkLoose refuses the transaction if it has a catalog write outside every statement that mtm replicates or knows to be local, such as a direct
// UPDATE of a catalog. A write passes if it concerns this node alone, as those of ANALYZE do.
func checkLoose(ctx context.Context, conn *pgconn.PgConn, xid uint32, k *walk) (err error) {
	m := maintenance{rewrites: rewrites(k.loose), statistics: k.statistics}
	left := slices.DeleteFunc(slices.Clone(k.loose), plainlyLocal)
	if len(left) == 0 && len(k.withRoles) == 0 {
		return nil
	}
	if m.facts, err = readFacts(ctx, conn, xid, slices.Concat(left, k.withRoles)); err != nil {
		return err
	}
	if left = slices.DeleteFunc(left, m.local); slices.ContainsFunc(left, (*write).maySwap) {
		swapped, err := readSwaps(ctx, conn, xid, k.loose) // not left: one side of a swap may have passed for a new file, or for ANALYZE
		if err != nil {
			return err
		}
		left = slices.DeleteFunc(left, swapped.take)
	}
	// Changes of roles are replicated by comparing the role catalogs before and after a statement (mtm.tell_roles), so their writes were accepted
	// above. But a direct UPDATE of such a catalog can change columns that are not compared, and would go unreplicated, so refuse it.
	for _, w := range k.withRoles {
		if m.direct[w.catalog] && !m.local(w) {
			left = append(left, w)
		}
	}
	if len(left) == 0 {
		return checkNoted(ctx, conn, slices.DeleteFunc(k.withRoles, m.local))
	}
	return refusal(left, m.facts)
}

const fileSQL = `SELECT relname, oid = ANY (mtm.common_catalogs()), oid = 'mtm.said'::regclass FROM pg_class WHERE oid = pg_filenode_relation($1::oid, $2::oid)`

// nameFiles looks up the relation of each file that log writes to, and caches it in a.files. It skips the files that the transaction has
// created.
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

// relationOf looks up the relation that is stored in file f. It returns errRewritten if f no longer belongs to any relation.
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
