package initcopy

import (
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/globals"
	"mtm/internal/pg/pgname"
)

// This file translates between the facts of package globals and the fields of a Description, in which a donor sends them.

const adminRole = "mtm_admin"

func readGlobals(ctx context.Context, conn *pgx.Conn, d *Description) error {
	facts, err := globals.ReadMerged(ctx, conn)
	if err != nil {
		return err
	}
	d.RoleComments, d.ParameterGrants = map[string]string{}, []ParameterGrant{}
	for _, f := range facts {
		d.add(f)
	}
	return conn.QueryRow(ctx, `SELECT current_setting('server_version_num')::int, datacl IS NOT NULL FROM pg_database WHERE datname = current_database()`).
		Scan(&d.Version, &d.Granted)
}

// add leaves out what is mtm's own: its role, and the guard against direct writes.
func (d *Description) add(f globals.Fact) {
	inDatabase, grant := f.Class == globals.OfDatabase, Grant{Privilege: f.Name, To: "PUBLIC", Option: f.Passes}
	if f.Role != "" {
		grant.To = ident(f.Role)
	}
	switch set := "SET " + ident(strings.Split(f.Name, ".")...) + " TO " + f.Value; {
	case f.Kind == globals.Role && f.Role != adminRole:
		d.Roles = append(d.Roles, Role{Name: f.Role, SQL: "CREATE ROLE " + ident(f.Role) + " WITH " + f.Value})
	case f.Kind == globals.Member:
		d.Members = append(d.Members, Member{Role: f.Object, Member: f.Role, Admin: f.Passes, Inherit: &f.Inherits, Set: &f.Sets})
	case f.Kind == globals.Setting && f.Role == "" && !inDatabase:
		d.ForAllRoles = append(d.ForAllRoles, set)
	case f.Kind == globals.Setting && (f.Role != "" || f.Name != "default_transaction_read_only"):
		d.Settings = append(d.Settings, Setting{Role: f.Role, Database: inDatabase, SQL: set})
	case f.Kind == globals.Comment && f.Class == globals.OfRole:
		d.RoleComments[f.Object] = f.Value
	case f.Kind == globals.Comment && inDatabase:
		d.Comment = f.Value
	case f.Kind == globals.Owner:
		d.Owner = f.Role
	case f.Kind == globals.Option && f.Name == globals.ConnectionLimit:
		limit, _ := strconv.Atoi(f.Value) // PostgreSQL has printed a number
		d.ConnectionLimit = &limit
	case f.Kind == globals.Grant && inDatabase:
		d.Grants = append(d.Grants, grant)
	case f.Kind == globals.Grant && f.Class == globals.OfParameter:
		d.ParameterGrants = append(d.ParameterGrants, ParameterGrant{f.Object, grant})
	}
}

// facts is the reverse of add. Their database is the current one.
func (d Description) facts() (all []globals.Fact) {
	noInherit := map[string]bool{} // a membership without options, as PostgreSQL 15 has, follows its member's
	for _, r := range d.Roles {
		l := lex(r.SQL)
		options := strings.TrimPrefix(strings.TrimSpace(l.without(0, 2)), "WITH ")
		noInherit[r.Name] = l.find("NOINHERIT") > 0
		all = append(all, globals.Fact{Kind: globals.Role, Role: r.Name, Class: globals.OfRole, Object: r.Name, Value: options})
		if comment, has := d.RoleComments[r.Name]; has {
			all = append(all, globals.Fact{Kind: globals.Comment, Class: globals.OfRole, Object: r.Name, Value: comment})
		}
	}
	for _, m := range d.Members {
		f := globals.Fact{Kind: globals.Member, Role: m.Member, Class: globals.OfRole, Object: m.Role, Passes: m.Admin, Inherits: !noInherit[m.Member], Sets: true}
		if m.Inherit != nil && m.Set != nil {
			f.Inherits, f.Sets = *m.Inherit, *m.Set
		}
		all = append(all, f)
	}
	for _, s := range d.Settings {
		all = append(all, s.fact())
	}
	for _, set := range d.ForAllRoles {
		all = append(all, Setting{SQL: set}.fact())
	}
	for _, g := range d.Grants {
		all = append(all, g.fact(globals.OfDatabase, ""))
	}
	for _, g := range d.ParameterGrants {
		all = append(all, g.fact(globals.OfParameter, g.Parameter))
	}
	if d.ConnectionLimit != nil {
		all = append(all, globals.Fact{Kind: globals.Option, Class: globals.OfDatabase, Name: globals.ConnectionLimit, Value: strconv.Itoa(*d.ConnectionLimit)})
	}
	if d.Comment != "" {
		all = append(all, globals.Fact{Kind: globals.Comment, Class: globals.OfDatabase, Value: d.Comment})
	}
	return append(all, globals.Fact{Kind: globals.Owner, Role: d.Owner, Class: globals.OfDatabase})
}

func (s Setting) fact() globals.Fact {
	l := lex(s.SQL)
	to := l.find("TO")
	f := globals.Fact{Kind: globals.Setting, Role: s.Role, Name: strings.Join(lexed{l.Part(1, to)}.names(), "."), Value: strings.TrimSpace(l.without(0, to))}
	if s.Database {
		f.Class = globals.OfDatabase
	}
	return f
}

func (g Grant) fact(class globals.Class, object string) globals.Fact {
	f := globals.Fact{Kind: globals.Grant, Class: class, Object: object, Name: g.Privilege, Passes: g.Option}
	if g.To != "PUBLIC" {
		f.Role = pgname.Read(g.To)
	}
	return f
}
