package catalog

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
)

// begin starts the transaction in which the catalog is read. Its settings force generic plans with index scans, which stay good however much the
// catalogs grow.
const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL max_parallel_workers_per_gather = 0; " +
	"SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off"

// openSQL selects the current database's OID, and the xmax and in-progress list of the snapshot, which identify the invisible transactions.
const openSQL = `SELECT (SELECT oid FROM pg_database WHERE datname = current_database()), pg_snapshot_xmax(s)::xid,
	ARRAY(SELECT pg_snapshot_xip(s)::xid) FROM pg_current_snapshot() s`

// renewed returns a copy of old in which the changed objects are read again. If the list of changes is not whole, all objects are read.
// modes is reader.modes.
//
// A commit appears in the log a moment before other sessions can see it. Changes that are not visible yet are therefore kept for the next refresh.
func (old *Snapshot) renewed(ctx context.Context, conn *pgx.Conn, changes []mtm.CatalogChange, whole, modes bool) (*Snapshot, error) {
	r := *old
	changes, whole = slices.Concat(old.unseen, changes), whole && old.builtins != nil && modes == old.modes
	r.modes = modes
	if r.unread, r.unseen = false, nil; whole && len(changes) == 0 {
		return &r, nil
	}
	return &r, pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(pgx.Tx) (err error) {
		var database, next uint32
		var open, oids []uint32
		if err := conn.QueryRow(ctx, openSQL).Scan(&database, &next, &open); err != nil {
			return err
		}
		for _, c := range changes {
			if c.Database != database {
				continue
			}
			if int32(c.XID-next) >= 0 || slices.Contains(open, c.XID) {
				r.unseen = append(r.unseen, c)
			}
			oids, whole = append(oids, c.OID), whole && c.OID != mtm.AllObjects
		}
		read := reader{conn: conn, builtins: r.builtins, modes: r.modes, objects: map[uint32]*graph.Object{}}
		if !whole {
			if oids, err = collectOIDs(ctx, conn, allSQL); err == nil {
				err = read.readBuiltins(ctx)
			}
			r.Index, r.builtins = &Index{Graph: &graph.Graph{}}, read.builtins
		}
		if slices.Sort(oids); err != nil || whole && len(oids) == 0 {
			return err
		}
		if err := read.read(ctx, slices.Compact(oids)); err != nil {
			return err
		}
		for oid, fresh := range read.objects {
			if fresh.Replaces(oid, old.Object(oid)) {
				r.Redefined = old.Redefined + 1
			}
		}
		r.Index = r.with(read.objects)
		return r.readLockingViews(ctx, conn)
	})
}

// Private holds a session's temporary objects, which the shared Snapshot leaves out.
type Private struct {
	objects map[uint32]*graph.Object
	// These fields cache the last result of Over, which adds the session's temporary objects to the catalog that all sessions share. The field "over"
	// is the shared catalog that was used, and the field "is" has the combined one.
	over, is *Index
}

// Over returns x extended by the session's temporary objects. p may be nil.
func (p *Private) Over(x *Index) *Index {
	if p == nil || len(p.objects) == 0 {
		return x
	}
	if p.over != x {
		p.over, p.is = x, x.with(p.objects)
	}
	return p.is
}

// readPrivate reads the committed objects of a temporary schema.
func (r *Snapshot) readPrivate(ctx context.Context, conn *pgx.Conn, schema uint32) (*Private, error) {
	read := reader{conn: conn, builtins: r.builtins, temporary: schema, objects: map[uint32]*graph.Object{}}
	err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(pgx.Tx) error {
		oids, err := collectOIDs(ctx, conn, temporarySQL, schema)
		if err != nil || len(oids) == 0 {
			return err
		}
		return read.read(ctx, oids)
	})
	maps.DeleteFunc(read.objects, func(oid uint32, o *graph.Object) bool { return oid == 0 || o == nil })
	return &Private{objects: read.objects}, err
}
