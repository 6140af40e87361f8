package audit

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/wal"
)

// Large objects are replicated by sending their catalog rows, as they are at the end of the transaction, to the other nodes (package largeobj). Only
// DROP OWNED and REASSIGN OWNED are replayed as statements instead. One transaction cannot do both, because the rows are sent last, and the other
// nodes would run the statement on objects that lack the earlier changes.

// LargeObjects lists a transaction's changes of large objects, except those that the other nodes repeat by replaying a statement.
type LargeObjects struct {
	// Writes counts the transaction's catalog writes for large objects. The count is sent along with the changed rows, and capture compares it with
	// the WAL again at commit, to detect a change made after the rows were collected.
	Writes            int64
	Objects           []Version // the changed rows of pg_largeobject_metadata
	Comments, Labels  []Version // the TIDs of the large objects' changed comments and security labels, to be read and sent to the other nodes
	Inserted, Deleted wal.Rows  // the changed rows of pg_largeobject; the block ranges within each list are disjoint

	files map[wal.File]bool // the catalogs' data files that the TIDs refer to, to detect that VACUUM FULL has since moved the rows
}

// Version locates a changed catalog row of a large object, so that it can be read and sent to the other nodes. It has the row's TID before the
// transaction (Old) and now (New). A TID is empty if the row did not or does not exist.
type Version struct{ Old, New string }

// ofLargeObject reports whether w writes a large object, or something that belongs to one.
func (w *write) ofLargeObject() bool { return w.catalog.ofLargeObjects() || w.belongsToLarge }

// continuesLargeChange reports whether the catalog write w belongs to the same change of a large object as the preceding write, before, and so is
// replicated with it. PostgreSQL writes an object's dependencies, and deletes its comment, right after the object itself. Any other command begins
// with another catalog, or with mtm's marker for the start of a DDL statement.
func (w *write) continuesLargeChange(before *write) bool {
	if before == nil || before.position != w.position-1 || !before.ofLargeObject() {
		return false
	}
	return w.catalog == pgShdepend || w.catalog.describesAnyObject() && w.op == wal.Deleted
}

// ofObjectItself reports whether w creates or removes a large object, or changes its owner or its privileges.
func (w *write) ofObjectItself() bool { return w.catalog == pgLargeobjectMetadata }

// commandOnLarge handles the row that mtm's SQL code logs when the running statement is about a large object, such as ALTER LARGE OBJECT. The other
// nodes do not replay such a statement, so its catalog writes are flagged to be replicated by sending the changed rows.
func (k *walk) commandOnLarge() {
	if len(k.spans) == 0 {
		k.broken = true
		return
	}
	for _, w := range k.loose[min(k.innermost().from, len(k.loose)):] {
		w.belongsToLarge = w.belongsToLarge || w.catalog.in(pgDescription, pgSeclabel)
		w.sent = true
	}
}

// endLarge decides how w, a catalog write for a large object, is replicated, when the statement s that contains it ends. It returns true if the other
// nodes repeat w by replaying s, as for DROP OWNED. If s is a command about large objects, they get the changed catalog row instead. Any other write
// cannot be replicated, and will abort the transaction.
func (k *walk) endLarge(s span, end word, w *write) (replayed bool) {
	switch {
	case w.sent || w.hidden:
	case end != wordLocal && (s.kind == wordOwned && !w.adds() || s.kind == wordCommand && w.reassigns()):
		k.replaysLarge = k.replaysLarge || w.catalog.ofLargeObjects()
		return true
	default:
		// The DDL statement does not change large objects itself, so a function that it called has made this write. Replaying the statement on the
		// other nodes might not repeat it, so flag it as unreplicable.
		w.hidden = true
	}
	return false
}

// adds reports whether w creates a large object, or writes data into one.
func (w *write) adds() bool {
	return w.ofObjectItself() && w.inserts() || w.pages != nil && w.pages.Inserted.Count > 0
}

// reassigns reports whether the catalog write w may be REASSIGN OWNED's change of a large object's owner, which the other nodes repeat by replaying
// that statement.
func (w *write) reassigns() bool {
	return w.ofObjectItself() && w.updates() || w.catalog == pgShdepend
}

// takeLarge returns the changes of large objects, which are replicated by sending the changed catalog rows, or nil if there are none. It removes them
// from k.loose, the catalog writes that would abort the transaction because the other nodes would not get them.
func (k *walk) takeLarge() *LargeObjects {
	l := LargeObjects{files: map[wal.File]bool{}}
	listed := map[*row]bool{}
	k.loose = slices.DeleteFunc(k.loose, func(w *write) bool {
		if !w.ofLargeObject() || w.hidden {
			return false
		}
		l.add(w, !listed[w.row])
		listed[w.row], l.files[w.file] = true, true
		return true
	})
	if l.Writes == 0 {
		return nil
	}
	l.Inserted.Blocks, l.Deleted.Blocks = wal.Disjoint(l.Inserted.Blocks), wal.Disjoint(l.Deleted.Blocks)
	return &l
}

// add adds the write w to l. first is true if w is the transaction's first write of its row.
func (l *LargeObjects) add(w *write, first bool) {
	if w.pages != nil {
		l.Writes += w.pages.Inserted.Count + w.pages.Deleted.Count
		l.Inserted = wal.Rows{Count: l.Inserted.Count + w.pages.Inserted.Count, Blocks: append(l.Inserted.Blocks, w.pages.Inserted.Blocks...)}
		l.Deleted = wal.Rows{Count: l.Deleted.Count + w.pages.Deleted.Count, Blocks: append(l.Deleted.Blocks, w.pages.Deleted.Blocks...)}
		return
	}
	l.Writes++
	v := Version{Old: w.row.origin, New: w.row.now}
	switch {
	case !first || v == Version{}:
	case w.ofObjectItself():
		l.Objects = append(l.Objects, v)
	case w.catalog == pgDescription:
		l.Comments = append(l.Comments, v)
	case w.catalog == pgSeclabel:
		l.Labels = append(l.Labels, v)
	}
}

// checkFiles returns a retryable error if VACUUM FULL has rewritten a catalog since the transaction changed large objects in it, because the TIDs by
// which the changed rows are fetched are then wrong. PostgreSQL releases its locks on those catalogs right after each change; mtm locks them only at
// commit (mtm.large_object_writer).
func (l *LargeObjects) checkFiles(ctx context.Context, conn *pgconn.PgConn) error {
	for f := range l.files {
		if _, err := relationOf(ctx, conn, f); err != nil {
			return err
		}
	}
	return nil
}

// dropsRole handles a DROP ROLE. If the transaction has changed an existing large object before, it will be aborted. The other nodes get that change
// only at the end, so they would replay DROP ROLE while the role may still own the object or have privileges on it.
func (k *walk) dropsRole() {
	k.replaysLarge = k.replaysLarge || slices.ContainsFunc(k.loose, func(w *write) bool { return w.ofObjectItself() && w.row.origin != "" })
}
