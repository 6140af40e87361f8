package pgpool

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/mtm"
)

// TempFileLimit is the one privileged setting that Tune gives to any role: mtm's sessions have no such limit, so no value grants anything.
const TempFileLimit = "temp_file_limit"

// Tune returns a statement that gives a superuser's session the tuning of a client (sql/schema/tuning.sql), for the transaction if local is set. It
// leaves out each setting that none of the client's roles may set on this server, and each that this server lacks or whose value it refuses.
func Tune(tuning map[string]string, local bool, roles ...string) string {
	if len(tuning) == 0 {
		return ""
	}
	var rows, names []string
	for _, name := range slices.Sorted(maps.Keys(tuning)) {
		rows = append(rows, "("+mtm.QuoteLiteral(name)+", "+mtm.QuoteLiteral(tuning[name])+")")
	}
	for _, role := range roles {
		names = append(names, mtm.QuoteLiteral(role))
	}
	return "DO " + mtm.QuoteLiteral(fmt.Sprintf(tuneSQL, strings.Join(rows, ", "), TempFileLimit, strings.Join(names, ", "), local)) + ";"
}

// tuneSQL sorts, so that it has read all rows before the first setting applies.
const tuneSQL = `DECLARE t record; BEGIN
	FOR t IN SELECT name, value FROM (VALUES %s) v (name, value) JOIN pg_catalog.pg_settings USING (name)
		WHERE context = 'user' OR name = '%s' OR context = 'superuser' AND EXISTS (SELECT FROM pg_catalog.pg_roles r
			WHERE rolname = ANY (ARRAY[%s]::pg_catalog.name[]) AND pg_catalog.has_parameter_privilege(r.oid, name, 'SET'))
		ORDER BY name
	LOOP
		BEGIN
			PERFORM pg_catalog.set_config(t.name, t.value, %t);
		EXCEPTION WHEN invalid_parameter_value OR undefined_object OR feature_not_supported THEN
		END;
	END LOOP; END`
