package initcopy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm"
)

// Roles makes the roles that are not there; AlignRoles brings those that are in line. It calls note with their names before it does; Undo wants to know them.
func (t *Target) Roles(ctx context.Context, d Description, note func(roles []string) error) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		fresh, sql, err := t.freshRoles(ctx, conn, d)
		if err != nil {
			return err
		}
		if err := note(fresh); err != nil {
			return err
		}
		return run(ctx, conn, sql...)
	})
}

// freshRoles returns the roles that the server lacks, and the statements that make them.
func (t *Target) freshRoles(ctx context.Context, conn *pgx.Conn, d Description) (fresh, sql []string, err error) {
	have, err := names(ctx, conn, "SELECT rolname::text FROM pg_roles")
	if err != nil {
		return nil, nil, err
	}
	for _, r := range d.Roles {
		if !slices.Contains(have, r.Name) {
			fresh = append(fresh, r.Name)
			sql = append(sql, r.SQL)
		}
	}
	if !slices.Contains(have, "mtm_admin") { // rights may have been granted to it
		fresh = append(fresh, "mtm_admin")
		sql = append(sql, "CREATE ROLE mtm_admin NOLOGIN")
	}
	// Indexes may run functions as a role that has their rights by its membership.
	return fresh, append(sql, t.belongingsSQL(d, func(role string) bool { return slices.Contains(fresh, role) })...), nil
}

// AlignRoles makes all roles what they are at the source, but the one that mtmd itself has only gets further memberships and settings.
// Undo does not bring back what they were. strangers
// are roles that the source does not have; they stay.
func (t *Target) AlignRoles(ctx context.Context, d Description) (strangers []string, err error) {
	return t.alignRoles(ctx, d, "COMMIT")
}

// alignRoles ends its transaction with the statement end.
func (t *Target) alignRoles(ctx context.Context, d Description, end string) (strangers []string, err error) {
	err = t.elsewhere(ctx, func(conn *pgx.Conn) error {
		var self, first string
		if err := conn.QueryRow(ctx, "SELECT current_user::text, pg_get_userbyid(10)::text").Scan(&self, &first); err != nil {
			return err
		}
		if strangers, err = names(ctx, conn, "SELECT rolname::text FROM pg_roles WHERE "+userRoles+" ORDER BY 1"); err != nil {
			return err
		}
		commented, err := names(ctx, conn, "SELECT rolname::text FROM pg_roles WHERE shobj_description(oid, 'pg_authid') IS NOT NULL")
		if err != nil {
			return err
		}
		var sql []string
		for _, r := range d.Roles {
			strangers = slices.DeleteFunc(strangers, func(name string) bool { return name == r.Name })
			if d.RoleComments != nil && slices.Contains(commented, r.Name) {
				sql = append(sql, "COMMENT ON ROLE "+ident(r.Name)+" IS NULL")
			}
			if r.Name == self {
				continue
			}
			if r.Name == first { // it must stay one
				r.SQL = strings.Replace(r.SQL, " WITH NOSUPERUSER ", " WITH SUPERUSER ", 1)
			}
			revoke, err := names(ctx, conn, t.revokeSQL(r.Name))
			if err != nil {
				return err
			}
			sql = append(append(sql, revoke...),
				"UPDATE pg_catalog.pg_authid SET rolpassword = NULL, rolvaliduntil = NULL WHERE rolname = "+mtm.QuoteLiteral(r.Name), // r.SQL has them if they are set
				"ALTER"+strings.TrimPrefix(r.SQL, "CREATE"), "ALTER ROLE "+ident(r.Name)+" RESET ALL")
		}
		sql = append(sql, t.belongingsSQL(d, func(string) bool { return true })...)
		for _, set := range d.ForAllRoles {
			sql = append(sql, "ALTER ROLE ALL "+set)
		}
		grants, err := parameterGrantsSQL(ctx, conn, d)
		if err != nil {
			return err
		}
		return run(ctx, conn, strings.Join(slices.Concat([]string{"BEGIN"}, sql, grants, []string{end}), "; "))
	})
	return strangers, err
}

// revokeSQL gives the statements that end a role's memberships.
func (t *Target) revokeSQL(member string) string {
	by := "''"
	if t.version >= 160000 { // each grantor's is one of its own
		by = "' GRANTED BY ' || grantor::regrole"
	}
	return "SELECT concat('REVOKE ', roleid::regrole, ' FROM ', member::regrole, " + by + ", ' CASCADE') FROM pg_auth_members WHERE pg_get_userbyid(member) = " + mtm.QuoteLiteral(member)
}

// belongingsSQL gives the statements for the memberships, settings and comments of the roles that are wanted.
func (t *Target) belongingsSQL(d Description, wanted func(role string) bool) (sql []string) {
	for _, r := range d.Roles {
		if comment, has := d.RoleComments[r.Name]; has && wanted(r.Name) {
			sql = append(sql, "COMMENT ON ROLE "+ident(r.Name)+" IS "+mtm.QuoteLiteral(comment))
		}
	}
	for _, m := range d.Members {
		if wanted(m.Member) {
			sql = append(sql, t.memberSQL(m))
		}
	}
	for _, s := range d.Settings {
		if !s.Database && wanted(s.Role) {
			sql = append(sql, "ALTER ROLE "+ident(s.Role)+" "+s.SQL)
		}
	}
	return sql
}

func (t *Target) memberSQL(m Member) string {
	sql := "GRANT " + ident(m.Role) + " TO " + ident(m.Member)
	if t.version >= 160000 && m.Inherit != nil && m.Set != nil {
		return fmt.Sprintf("%s WITH ADMIN %t, INHERIT %t, SET %t", sql, m.Admin, *m.Inherit, *m.Set)
	}
	if m.Admin {
		sql += " WITH ADMIN OPTION"
	}
	return sql
}
