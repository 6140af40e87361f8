package verify

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"mtm/internal/compare/rowdigest"
)

// largeSQL tells whether the node has large objects, whether the session may read their contents, and about how many rows each table has.
const largeSQL = `SELECT EXISTS (SELECT FROM pg_largeobject_metadata), has_table_privilege('pg_largeobject', 'SELECT'),
	pg_relation_size('pg_largeobject') / 500, pg_relation_size('pg_largeobject_metadata') / 40`

// largeTables are the tables that stand for large objects; none if no node has any. Without the right to read the contents, the result is not
// decided.
func (v *verifier) largeTables(ctx context.Context) ([]table, error) {
	n := len(v.conns)
	has, readable, pages, objects := make([]bool, n), make([]bool, n), make([]int64, n), make([]int64, n)
	err := v.each(func(i int) error {
		if err := v.conns[i].QueryRow(ctx, largeSQL).Scan(&has[i], &readable[i], &pages[i], &objects[i]); err != nil || has[i] || !readable[i] {
			return err
		}
		return v.conns[i].QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_largeobject)").Scan(&has[i]) // left by an interrupted repair
	})
	if err != nil || !slices.Contains(has, true) {
		return nil, err
	}
	list := table{
		Name: rowdigest.ObjectsTable, Catalog: rowdigest.ObjectList(), Key: []string{"oid"}, KeyTypes: []string{"pg_catalog.oid"}, Estimate: slices.Max(objects),
		Plain: true,
	}
	for _, c := range rowdigest.ObjectColumns {
		list.Columns = append(list.Columns, c.Name)
	}
	if slices.Contains(readable, false) {
		v.result.Definitions = append(v.result.Definitions, unreadable(readable))
		return []table{list}, nil
	}
	return []table{{
		Name: rowdigest.PagesTable, Catalog: "*", Columns: []string{"loid", "pageno", "data"},
		Key: []string{"loid", "pageno"}, KeyTypes: []string{"pg_catalog.oid", "pg_catalog.int4"}, Estimate: slices.Max(pages), Plain: true,
	}, list}, nil
}

func unreadable(readable []bool) Difference {
	d := Difference{Kind: LargeObjects, Name: "(contents)", Undecided: true}
	for _, may := range readable {
		if may {
			d.On = append(d.On, "readable")
		} else {
			d.On = append(d.On, "not compared: only a superuser can read them")
		}
	}
	return d
}

// Privileges returns the rows of t that have owners and ACLs, with what Gives needs. Only the table of large objects has such rows.
func (t Table) Privileges() (all []Difference) {
	if t.Name != rowdigest.ObjectsTable {
		return nil
	}
	for _, d := range t.Rows {
		for _, row := range d.On {
			d.access = append(d.access, access{levels: largeObjectRights(row), void: row == ""})
		}
		all = append(all, d)
	}
	return all
}

// aclItem matches the text of an aclitem of a large object: grantee, privileges and grantor.
var aclItem = regexp.MustCompile(`^(?s)((?:"[^"]*"|[^"=])*)=((?:[rw]\*?)*)/(.*)$`)

// largeObjectRights reads a row of rowdigest.ObjectColumns. If that was cut short, its whole text counts as a right.
func largeObjectRights(row string) map[string]float64 {
	types := pgtype.NewMap()
	var fields, acl []string
	for scanner := pgtype.NewCompositeTextScanner(types, []byte(row)); len(fields) < 3 && scanner.Next(); {
		fields = append(fields, string(scanner.Bytes()))
	}
	if len(fields) < 3 || fields[2] != "" && types.Scan(pgtype.TextArrayOID, pgtype.TextFormatCode, []byte(fields[2]), &acl) != nil {
		return map[string]float64{row: 1}
	}
	levels := map[string]float64{"owner " + fields[1]: 1}
	for _, item := range acl {
		parts := aclItem.FindStringSubmatch(item)
		if parts == nil {
			return map[string]float64{row: 1}
		}
		for _, right := range []string{"r", "w", "r*", "w*"} {
			if parts[1] != parts[3] && strings.Contains(parts[2], right) { // an owner may grant itself anything
				levels[parts[1]+"="+right+"/"+parts[3]] = 1
			}
		}
	}
	return levels
}
