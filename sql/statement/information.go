package statement

import "strings"

// informationSchemas has, for each view of information_schema that can have rows of ours, the column with the schema of their object.
var informationSchemas = func() map[string]string {
	columns := map[string]string{}
	for column, views := range map[string]string{
		"schema_name": "schemata",
		"table_schema": "tables columns views table_privileges role_table_grants column_privileges role_column_grants table_constraints key_column_usage " +
			"constraint_column_usage constraint_table_usage column_udt_usage column_domain_usage column_column_usage view_routine_usage",
		"view_schema":       "view_table_usage view_column_usage",
		"constraint_schema": "check_constraints referential_constraints check_constraint_routine_usage",
		"specific_schema": "routines parameters routine_privileges role_routine_grants routine_routine_usage routine_table_usage routine_column_usage " +
			"routine_sequence_usage",
		"trigger_schema":           "triggers triggered_update_columns",
		"udt_schema":               "attributes udt_privileges role_udt_grants",
		"user_defined_type_schema": "user_defined_types",
		"object_schema":            "usage_privileges role_usage_grants data_type_privileges element_types",
	} {
		for view := range strings.FieldsSeq(views) {
			columns[view] = column
		}
	}
	return columns
}()

// informationView is what a client sees instead of the view of information_schema, or of pg_repack, whose name is tokens i to i+2. It is empty
// if they are no such name, or the view shows nothing of ours.
func (w words) informationView(i int, level hiding) (name, instead string) {
	if level >= hideInformation && w.At(i+1) == '.' && w.nameAt(i) == "repack" && w.nameAt(i+2) == "tables" {
		return "tables", repackView
	}
	if w.At(i+1) != '.' || w.nameAt(i) != "information_schema" {
		return "", ""
	}
	name = w.nameAt(i + 2)
	return name, informationQuery(name, "information_schema."+name, level)
}

// informationQuery is the subquery that stands for a view of information_schema, which it calls relation. It is empty if none is needed.
func informationQuery(view, relation string, level hiding) string {
	where := ""
	if column := informationSchemas[view]; column != "" && level >= hideInformation {
		where = " WHERE " + column + "::pg_catalog.name OPERATOR(pg_catalog.<>) 'mtm'"
	}
	if m, ok := informationMasks[view]; ok {
		return "(SELECT " + m.over(relation) + where + ")"
	}
	if where == "" {
		return ""
	}
	return "(SELECT * FROM " + relation + where + ")"
}

// repackView lists the tables that pg_repack may rewrite. Local tables are not among them: their log would have the changes of all nodes.
const repackView = `(SELECT * FROM repack.tables WHERE schemaname OPERATOR(pg_catalog.<>) 'mtm' ` +
	`AND relid OPERATOR(pg_catalog.<>) ALL (SELECT l.relid::pg_catalog.oid FROM mtm.local_tables l))`
