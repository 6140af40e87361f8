package rowsync

import (
	"context"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// When this node's large objects are repaired from another node's, they are treated as two tables, of objects and of pages. Pages are handled like
// any other rows. Each transaction that changes large objects locks both tables before it is prepared (sql/schema/largeobjects.sql), so no such
// transaction commits while the repair has a table locked, as for ordinary tables.

// isObjects reports whether s reads the catalog that lists large objects (rowdigest.ObjectsTable).
func (s *Snapshot) isObjects() bool { return s.table.Schema+"."+s.table.Name == rowdigest.ObjectsTable }

// takeObjects takes the snapshot in which this node's list of large objects is compared with another node's, and returns the columns' names.
func (s *Snapshot) takeObjects(ctx context.Context) (description string, err error) {
	for i, c := range rowdigest.ObjectColumns {
		s.table.Columns, s.values = append(s.table.Columns, pgoutput.Column{Name: c.Name, Key: i == 0}), append(s.values, c.Value)
		description += c.Name + " "
	}
	s.keyed = true
	return description, postgres.Run(ctx, s.conn, "SELECT")
}

// mendObjects deletes the rows at ctids from the catalog that lists large objects, and inserts rows, through mtm.mend_large_objects.
func (w *writer) mendObjects(ctx context.Context, ctids []string, rows [][]byte) error {
	objects := make([]map[string]string, len(rows))
	for i, row := range rows {
		m, err := new(pgoutput.Parser).Parse('I', row)
		insert, is := m.(*pgoutput.Insert)
		if err != nil || !is || len(insert.New) != len(rowdigest.ObjectColumns) {
			return pgoutput.ErrMalformed
		}
		objects[i] = map[string]string{}
		for column, value := range insert.New {
			if value.Kind == pgoutput.Text {
				objects[i][rowdigest.ObjectColumns[column].Name] = string(value.Data)
			}
		}
	}
	change, err := anybytes.Marshal(struct {
		Old []string            `json:"old,omitempty"`
		New []map[string]string `json:"new"`
	}{ctids, objects})
	if err == nil {
		_, err = postgres.Query(ctx, w.session.Conn, "SELECT mtm.mend_large_objects($1::pg_catalog.jsonb)", string(change))
	}
	return err
}
