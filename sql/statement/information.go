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
func (w words) informationView(i int) (name, instead string) {
	if w.At(i+1) == '.' && w.nameAt(i) == "repack" && w.nameAt(i+2) == "tables" {
		return "tables", repackView
	}
	if w.At(i+1) != '.' || w.nameAt(i) != "information_schema" {
		return "", ""
	}
	name = w.nameAt(i + 2)
	if column := informationSchemas[name]; column != "" {
		return name, "(SELECT * FROM information_schema." + name + " WHERE " + column + "::pg_catalog.name OPERATOR(pg_catalog.<>) 'mtm')"
	}
	if name == "sequences" {
		return name, sequencesView
	}
	return "", ""
}

// repackView lists the tables that pg_repack may rewrite. Local tables are not among them: their log would have the changes of all nodes.
const repackView = `(SELECT * FROM repack.tables WHERE schemaname OPERATOR(pg_catalog.<>) 'mtm' ` +
	`AND relid OPERATOR(pg_catalog.<>) ALL (SELECT l.relid::pg_catalog.oid FROM mtm.local_tables l))`

// sequencesView has what Hibernate compares with its own idea of the increment.
const sequencesView = `(SELECT s.sequence_catalog, s.sequence_schema, s.sequence_name, s.data_type, s.numeric_precision, s.numeric_precision_radix, s.numeric_scale, ` +
	`COALESCE(m.user_start::pg_catalog.text, s.start_value)::information_schema.character_data AS start_value, ` +
	`COALESCE(m.user_min::pg_catalog.text, s.minimum_value)::information_schema.character_data AS minimum_value, ` +
	`COALESCE(m.user_max::pg_catalog.text, s.maximum_value)::information_schema.character_data AS maximum_value, ` +
	`COALESCE(m.user_increment::pg_catalog.text, s.increment)::information_schema.character_data AS increment, s.cycle_option ` +
	`FROM information_schema.sequences s LEFT JOIN ` + stepped + ` ON m.nspname OPERATOR(pg_catalog.=) s.sequence_schema::pg_catalog.name ` +
	`AND m.relname OPERATOR(pg_catalog.=) s.sequence_name::pg_catalog.name)`
