package audit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// comparison describes one comparison of the role catalogs with a copy of them (mtm.note_roles, mtm.tell_roles). It cannot show that a row was deleted
// which the copy lacks, because it was committed later than the copy's snapshot.
type comparison struct {
	horizon uint32    // the copy has the rows of all older transactions; 0 if it is not known, as for schemas up to release 0.6.0
	seen    []uint32  // the later transactions whose rows it has
	quiet   []catalog // were not compared, because PostgreSQL has counted no write to them
}

// read takes in a word of a mark, and reports whether its argument is well formed.
func (c *comparison) read(w word, argument string) bool {
	for item := range strings.FieldsFuncSeq(argument, func(r rune) bool { return r == ',' }) {
		switch xid, err := strconv.ParseUint(item, 10, 32); {
		case w == wordQuiet:
			c.quiet = append(c.quiet, catalog(item))
		case err != nil:
			return false
		case w == wordHorizon:
			c.horizon = uint32(xid)
		default:
			c.seen = append(c.seen, uint32(xid))
		}
	}
	return true
}

// misses reports whether the copy lacks the rows of transaction writer. next is an ID that no committed transaction has reached. A frozen row keeps
// its writer's ID however old that is, so only those in between count.
func (c *comparison) misses(writer, next uint32) bool {
	return c.horizon != 0 && writer-c.horizon < next-c.horizon && !slices.Contains(c.seen, writer)
}

var errRolesChanged = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access due to a concurrent change of a role or a database", Hint: "The transaction might succeed if retried.",
}

// checkNoted refuses a transaction that has replaced a row which its comparison has missed. It reads those rows by their TIDs.
func checkNoted(ctx context.Context, conn *pgconn.PgConn, writes []*write) error {
	byCatalog := map[catalog]map[string]*write{}
	for _, w := range writes {
		if !w.replacesOrigin {
			continue
		} else if byCatalog[w.catalog] == nil {
			byCatalog[w.catalog] = map[string]*write{}
		}
		byCatalog[w.catalog][w.row.origin] = w
	}
	for name, byTID := range byCatalog {
		rows, err := postgres.Query(ctx, conn, "SELECT ctid, xmin, pg_snapshot_xmax(pg_current_snapshot())::xid FROM "+string(name)+" WHERE ctid = ANY ($1::tid[])",
			replaced(slices.Collect(maps.Values(byTID)), name))
		if err != nil {
			return fmt.Errorf("read the replaced rows of %s: %w", name, err)
		}
		for _, r := range rows {
			writer, _ := strconv.ParseUint(string(r[1]), 10, 32) // PostgreSQL has printed both
			next, _ := strconv.ParseUint(string(r[2]), 10, 32)
			if byTID[string(r[0])].compared.misses(uint32(writer), uint32(next)) {
				return errRolesChanged
			}
		}
	}
	return nil
}
