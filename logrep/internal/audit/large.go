package audit

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/wal"
)

// Large objects travel as the rows that the transaction leaves of them: package largeobj has them sent before the commit. Only DROP OWNED and
// REASSIGN OWNED are replayed instead, and a transaction must do one or the other.

// LargeObjects is what a transaction has done to large objects, and no replayed statement repeats.
type LargeObjects struct {
	Writes            int64     // in all; it grows with each further write
	Objects           []Version // of pg_largeobject_metadata
	Comments, Labels  []Version // of pg_description and pg_seclabel
	Inserted, Deleted wal.Rows  // of pg_largeobject; their blocks are disjoint

	files map[wal.File]bool // in which all those places are
}

// Version says where a row was before the transaction, and where it is now. Each is a TID, or empty for nowhere.
type Version struct{ Old, New string }

// ofLargeObject reports whether w writes a large object, or something that belongs to one.
func (w *write) ofLargeObject() bool { return w.catalog.ofLargeObjects() || w.attends }

// attendsOn reports whether w belongs to the same change of a large object as before. PostgreSQL writes an object's dependencies, and
// deletes its comment, right after the object itself. Any other command begins with another catalog, or with a mark.
func (w *write) attendsOn(before *write) bool {
	if before == nil || before.position != w.position-1 || !before.ofLargeObject() {
		return false
	}
	return w.catalog == pgShdepend || w.catalog.aboutAny() && w.op == wal.Deleted
}

// ofObjectItself reports whether w creates or removes a large object, or changes its owner or its privileges.
func (w *write) ofObjectItself() bool { return w.catalog == pgLargeobjectMetadata }

// commandOnLarge takes wordLarge.
func (k *walk) commandOnLarge() {
	if len(k.spans) == 0 {
		k.broken = true
		return
	}
	for _, w := range k.loose[min(k.innermost().from, len(k.loose)):] {
		w.attends = w.attends || w.catalog.in(pgDescription, pgSeclabel)
		w.sent = true
	}
}

// endLarge is endSpan for a write that is ofLargeObject. It reports whether the other nodes repeat it.
func (k *walk) endLarge(s span, end word, w *write) (replayed bool) {
	switch {
	case w.sent || w.hidden:
	case end != wordLocal && (s.kind == wordOwned && !w.adds() || s.kind == wordCommand && w.reassigns()):
		k.replaysLarge = k.replaysLarge || w.catalog.ofLargeObjects()
		return true
	default: // by a function that the command has called
		w.hidden = true
	}
	return false
}

// adds reports whether w makes an object, or writes into one.
func (w *write) adds() bool {
	return w.ofObjectItself() && w.inserts() || w.pages != nil && w.pages.Inserted.Count > 0
}

// reassigns reports whether REASSIGN OWNED may have made w.
func (w *write) reassigns() bool {
	return w.ofObjectItself() && w.updates() || w.catalog == pgShdepend
}

// takeLarge removes from the loose writes those that are to be sent as rows. It returns nil if there are none.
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

// add takes w. first: it is the first write of its row.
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

// checkFiles refuses the transaction if VACUUM FULL has moved rows that it wrote: PostgreSQL does not keep its locks on these catalogs.
// From mtm.large_object_writer on, the transaction does.
func (l *LargeObjects) checkFiles(ctx context.Context, conn *pgconn.PgConn) error {
	for f := range l.files {
		if _, err := relationOf(ctx, conn, f); err != nil {
			return err
		}
	}
	return nil
}

// dropsRole takes the deletion of a role. The other nodes replay it while they still have the objects that named the role.
func (k *walk) dropsRole() {
	k.replaysLarge = k.replaysLarge || slices.ContainsFunc(k.loose, func(w *write) bool { return w.ofObjectItself() && w.row.origin != "" })
}
