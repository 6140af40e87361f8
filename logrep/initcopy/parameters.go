package initcopy

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// ParameterGrant is a privilege from GRANT … ON PARAMETER.
type ParameterGrant struct {
	Parameter string // the name of the configuration parameter, without SQL quoting
	Grant
}

// parameterGrants is the FROM and WHERE of a query for the privileges on parameters. It omits those of the bootstrap superuser, who has them
// anyway.
const parameterGrants = `pg_parameter_acl, aclexplode(paracl), LATERAL (SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) g (name)
	WHERE grantee <> 10`

// revokeParametersSQL returns the statements that revoke all privileges on parameters.
const revokeParametersSQL = `SELECT DISTINCT format('REVOKE ALL ON PARAMETER %I FROM %s CASCADE', parname, g.name) FROM ` + parameterGrants

func readParameterGrants(ctx context.Context, conn *pgx.Conn, d *Description) error {
	d.ParameterGrants = []ParameterGrant{}
	return each(ctx, conn, `SELECT parname, privilege_type, g.name, is_grantable FROM `+parameterGrants+` ORDER BY 1, 2, 3`, func(rows pgx.Rows) error {
		var g ParameterGrant
		err := rows.Scan(&g.Parameter, &g.Privilege, &g.To, &g.Option)
		d.ParameterGrants = append(d.ParameterGrants, g)
		return err
	})
}

// parameterGrantsSQL returns the statements that make this server's privileges on parameters equal to the source's. It leaves out a parameter
// that this version of PostgreSQL does not have.
func parameterGrantsSQL(ctx context.Context, conn *pgx.Conn, d Description) ([]string, error) {
	if d.ParameterGrants == nil { // a donor of an older release does not report these grants
		return nil, nil
	}
	sql, err := names(ctx, conn, revokeParametersSQL)
	if err != nil {
		return nil, err
	}
	for _, g := range d.ParameterGrants {
		var known bool
		if err := conn.QueryRow(ctx, `SELECT strpos($1, '.') > 0 OR current_setting($1, true) IS NOT NULL`, g.Parameter).Scan(&known); err != nil {
			return nil, err
		}
		if known {
			sql = append(sql, g.sql("PARAMETER "+ident(g.Parameter)))
		}
	}
	return sql, nil
}

func (g Grant) sql(on string) string {
	sql := fmt.Sprintf("GRANT %s ON %s TO %s", g.Privilege, on, g.To)
	if g.Option {
		sql += " WITH GRANT OPTION"
	}
	return sql
}
