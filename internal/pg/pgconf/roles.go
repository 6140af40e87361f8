package pgconf

import (
	"context"
	"fmt"
	"maps"
	"strings"
)

// ofRole joins a setting's name and a role's, in a key of Results.
const ofRole = " of role "

// roleSettingsSQL lists what ALTER ROLE has set for all databases, or for this one.
const roleSettingsSQL = `SELECT coalesce(json_agg(json_build_object('Name', split_part(c, '=', 1), 'Value', substr(c, strpos(c, '=') + 1),
		'Role', CASE setrole WHEN 0 THEN 'ALL' ELSE quote_ident(pg_get_userbyid(setrole)) END,
		'Category', category, 'Context', coalesce(context, ''), 'Type', vartype, 'Unit', unit) ORDER BY setdatabase), '[]')
	FROM pg_db_role_setting CROSS JOIN unnest(setconfig) c LEFT JOIN pg_settings ON name = split_part(c, '=', 1)
	WHERE setdatabase = 0 OR setrole <> 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())`

// AddRoleSettings adds the settings of roles that change results. It follows Read in one transaction, for the categories in English.
func (r Results) AddRoleSettings(ctx context.Context, q Querier) error {
	var all []struct {
		Setting
		Role string
	}
	if err := q.QueryRow(ctx, roleSettingsSQL).Scan(&all); err != nil {
		return fmt.Errorf("read the settings of roles: %w", err)
	}
	for _, s := range all {
		if s.ChangesResults() {
			r[s.Name+ofRole+s.Role] = s.compared(s.meaning(s.Value))
		}
	}
	return nil
}

// DropRoleSettings undoes AddRoleSettings.
func (r Results) DropRoleSettings() {
	maps.DeleteFunc(r, func(key string, _ Value) bool { return strings.Contains(key, ofRole) })
}

// FixByHand says what to do about the difference while a server belongs to no cluster.
func (d Difference) FixByHand() string {
	const why = "The same statement would have different results on these nodes. Give them one value: "
	if name, role, is := strings.Cut(d.Name, ofRole); is {
		return fmt.Sprintf("%sALTER ROLE %s SET %s = …;", why, role, name)
	}
	return fmt.Sprintf("%sALTER SYSTEM SET %s = …; SELECT pg_reload_conf();", why, d.Name)
}
