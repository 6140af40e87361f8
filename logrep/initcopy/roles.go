package initcopy

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/globals"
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
	d.Roles = append(slices.Clone(d.Roles), Role{Name: adminRole, SQL: "CREATE ROLE " + adminRole + " NOLOGIN"}) // rights may have been granted to it
	lacking := d.roleNames()
	for _, name := range have {
		delete(lacking, name)
	}
	// Indexes may run functions as a role that has their rights by its membership.
	sql, err = globals.Statements(ctx, conn, nil, only(d.facts(), func(f globals.Fact) bool { return lacking[roleOf(f)] }))
	return slices.Sorted(maps.Keys(lacking)), sql, err
}

func (d Description) roleNames() map[string]bool {
	all := map[string]bool{}
	for _, r := range d.Roles {
		all[r.Name] = true
	}
	return all
}

// roleOf returns the role to which f belongs in all databases, or "".
func roleOf(f globals.Fact) string {
	switch {
	case f.Class != globals.OfRole && f.Class != "":
		return ""
	case f.Kind == globals.Comment:
		return f.Object
	}
	return f.Role
}

func only(facts []globals.Fact, keep func(globals.Fact) bool) []globals.Fact {
	return slices.DeleteFunc(slices.Clone(facts), func(f globals.Fact) bool { return !keep(f) })
}

// AlignRoles makes all roles what they are at the source, but the one that mtmd itself has only gets further memberships and settings.
// Undo does not bring back what they were. strangers
// are roles that the source does not have; they stay, but not as members of its roles.
func (t *Target) AlignRoles(ctx context.Context, d Description) (strangers []string, err error) {
	return t.alignRoles(ctx, d, "COMMIT")
}

// LockOut takes LOGIN from roles, except from mtmd's and the bootstrap superuser. They cannot be dropped, since they may own objects in other databases.
func (t *Target) LockOut(ctx context.Context, roles []string) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		sql, err := names(ctx, conn, `SELECT format('ALTER ROLE %I NOLOGIN', rolname) FROM pg_roles
			WHERE rolname = ANY (`+textArray(roles)+`) AND rolcanlogin AND rolname <> current_user AND oid <> 10`)
		if err != nil {
			return err
		}
		return run(ctx, conn, sql...)
	})
}

// alignRoles ends its transaction with the statement end.
func (t *Target) alignRoles(ctx context.Context, d Description, end string) (strangers []string, err error) {
	err = t.elsewhere(ctx, func(conn *pgx.Conn) error {
		var self string
		var unknown []string // parameters that this version of PostgreSQL does not have
		var parameters []string
		for _, g := range d.ParameterGrants {
			parameters = append(parameters, g.Parameter)
		}
		if err := conn.QueryRow(ctx, `SELECT current_user::text, ARRAY(SELECT p FROM unnest(`+textArray(parameters)+`) p
			WHERE strpos(p, '.') = 0 AND current_setting(p, true) IS NULL)`).Scan(&self, &unknown); err != nil {
			return err
		}
		if strangers, err = names(ctx, conn, "SELECT rolname::text FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1"); err != nil {
			return err
		}
		listed := d.roleNames()
		strangers = slices.DeleteFunc(strangers, func(name string) bool { return listed[name] || name == adminRole })
		want := only(d.facts(), func(f globals.Fact) bool {
			return f.Class != globals.OfDatabase && (f.Kind != globals.Role || f.Role != self) && (f.Class != globals.OfParameter || !slices.Contains(unknown, f.Object))
		})
		onTablespaces, err := tablespaceGrants(ctx, conn, d)
		if err != nil {
			return err
		}
		want = append(want, onTablespaces...)
		replaced := func(f globals.Fact) bool {
			switch {
			case f.Kind == globals.Comment:
				return listed[roleOf(f)]
			case f.Kind == globals.Grant && f.Class == globals.OfTablespace:
				return slices.ContainsFunc(onTablespaces, func(other globals.Fact) bool { return other.Object == f.Object })
			case f.Kind == globals.Member && f.Role != self && slices.Contains(strangers, f.Role): // it would have access to the cluster's data here
				return listed[f.Object] || f.Object == adminRole || strings.HasSuffix(f.Object, "_all_data")
			case f.Kind == globals.Member && (f.Role == adminRole || strings.HasPrefix(f.Role, "pg_")):
				return listed[f.Object]
			}
			return listed[roleOf(f)] && f.Role != self || f.Class == globals.OfParameter
		}
		if err := run(ctx, conn, "BEGIN"); err != nil {
			return err
		}
		for range 2 {
			if err := align(ctx, conn, replaced, want); err != nil {
				return err
			}
		}
		if err := alignGrantors(ctx, conn, d, func(f globals.Fact) bool { return f.Class != globals.OfDatabase }); err != nil {
			return err
		}
		return run(ctx, conn, end)
	})
	return strangers, err
}

// alignDatabase gives the current database the properties of the source's. Its privileges come last, because a new owner takes over those of the old one.
func alignDatabase(ctx context.Context, conn *pgx.Conn, d Description) error {
	isGrant := func(f globals.Fact) bool { return f.Class == globals.OfDatabase && f.Kind == globals.Grant }
	isComment := func(f globals.Fact) bool { return f.Class == globals.OfDatabase && f.Kind == globals.Comment }
	err := align(ctx, conn, isComment, only(d.facts(), func(f globals.Fact) bool { return f.Class == globals.OfDatabase && !isGrant(f) }))
	if err != nil || !d.Granted {
		return err
	}
	if err := align(ctx, conn, isGrant, only(d.facts(), isGrant)); err != nil {
		return err
	}
	return alignGrantors(ctx, conn, d, isGrant)
}

// align puts want in the place of the server's facts that replaced selects.
func align(ctx context.Context, conn *pgx.Conn, replaced func(globals.Fact) bool, want []globals.Fact) error {
	have, err := globals.Read(ctx, conn)
	if err != nil {
		return err
	}
	sql, err := globals.Statements(ctx, conn, only(have, replaced), want)
	if err != nil {
		return err
	}
	return run(ctx, conn, strings.Join(sql, "; "))
}
