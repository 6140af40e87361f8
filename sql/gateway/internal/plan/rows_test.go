package plan_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

func TestWhichMarksAStatementMeets(t *testing.T) {
	type needs struct {
		tables         []string
		inserts, locks bool
	}
	all := []string{"bare", "child", "keyed", "parent"}
	known := catalogOf(t, collideSchema)
	for text, want := range map[string]needs{
		"UPDATE bare SET n = 1":            {tables: []string{"bare"}},
		"SELECT calls_changes()":           {tables: []string{"bare"}},
		"INSERT INTO keyed VALUES (1)":     {tables: []string{"keyed"}, inserts: true},
		"INSERT INTO of_keyed VALUES (1)":  {tables: []string{"keyed"}, inserts: true},
		"INSERT INTO ruled VALUES (1)":     {tables: []string{"keyed"}, inserts: true},
		"INSERT INTO counted VALUES (1)":   {tables: []string{"keyed"}},
		"INSERT INTO child (n) VALUES (1)": {tables: []string{"child", "parent"}},
		"DELETE FROM parent":               {tables: []string{"child", "parent"}},
		"SELECT FROM keyed FOR UPDATE":     {tables: []string{"keyed"}, locks: true},
		"SELECT FROM skipping":             {tables: []string{"keyed"}, locks: true},
		"SELECT skips()":                   {tables: []string{"keyed"}, locks: true},
		"MERGE INTO keyed USING (SELECT 1) s ON false WHEN NOT MATCHED THEN INSERT VALUES (1)": {tables: []string{"keyed"}, inserts: true},
		"SELECT runs('SELECT 1')": {tables: all, inserts: true},
	} {
		pl := &plan.Planner{State: plan.State{Node: plan.Node{Catalog: known}}}
		stmts, _ := pl.Read(nil, text, statement.Split)
		rows := pl.RowsOf(stmts...)
		reached := slices.DeleteFunc(slices.Clone(all), func(table string) bool { return !rows.Reaches(table) })
		assert.Equal(t, want, needs{reached, rows.Inserts, rows.Locks}, text)
	}
}
