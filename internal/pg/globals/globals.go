// Package globals describes what belongs to a server and not to one database: roles with their memberships and settings, the properties of
// databases, and the privileges on tablespaces and parameters. PostgreSQL has no event triggers for these.
//
// One query gives the facts (facts.sql), and one turns two sets of facts into statements (statements.sql). Between servers, a third then aligns
// the grantors (grantors.sql). None needs schema mtm, which wraps them in functions. They need a search_path that no ordinary role can write to.
package globals

import (
	"context"
	_ "embed"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/text/anybytes"
)

var (
	//go:embed facts.sql
	factsSQL string
	//go:embed statements.sql
	statementsSQL string
	//go:embed lists.sql
	listsSQL string
)

// splitLists are the settings whose facts have a literal for each item. Nodes of all releases digest those facts, so this never grows: ListsSQL finds
// the other lists.
const splitLists = "'{local_preload_libraries,search_path,session_preload_libraries,temp_tablespaces}'"

// StatementsSQL returns the query that turns two sets of facts into statements. lists is an SQL expression for what ListsSQL has found in the second.
func StatementsSQL(lists string) string { return strings.Replace(statementsSQL, ":lists", lists, 1) }

// ListsSQL returns a block of PL/pgSQL that finds the lists among facts, an SQL expression. It ends with the statement result, which reads the variable
// lists.
func ListsSQL(facts, result string) string {
	return strings.NewReplacer("(:facts)", "("+facts+")", ":split", splitLists, ":result", result).Replace(listsSQL)
}

// Catalogs are those that the facts come from.
var Catalogs = []string{
	"pg_authid", "pg_auth_members", "pg_db_role_setting", "pg_shdescription", "pg_shseclabel", "pg_database", "pg_tablespace", "pg_parameter_acl",
}

// Kind is what a fact says.
type Kind string

// The kinds that are alike on all nodes. The query also gives "label", and "fixed" for what no statement may change.
const (
	Role    Kind = "role"    // Role exists; Value has its options, as CREATE ROLE takes them
	Member  Kind = "member"  // Role is a member of the role Object
	Setting Kind = "setting" // the setting Name of Role, or of all roles, in the database Object or in all; Value is as SET takes it
	Comment Kind = "comment" // Value is the comment on Object
	Owner   Kind = "owner"   // Role owns the database Object
	Option  Kind = "option"  // the database Object has the option Name of ALTER DATABASE, with Value
	Grant   Kind = "grant"   // Role, or PUBLIC, has the privilege Name on Object
)

// Class is the type of a fact's object, as a keyword of SQL. It is empty for a setting in all databases.
type Class string

// The classes. Each node has its own tablespaces.
const (
	OfRole       Class = "ROLE"
	OfDatabase   Class = "DATABASE"
	OfParameter  Class = "PARAMETER"
	OfTablespace Class = "TABLESPACE"
)

// ConnectionLimit is the Name of an Option.
const ConnectionLimit = "CONNECTION LIMIT"

// Fact is a row of the query. Names are not quoted. The query's further columns are for one server: of_owner, stored (the row of pg_authid, or a setting as SHOW prints it), key
// (which outlasts a change of names), the OIDs of the three names, and the catalog and the xmin of the row that has the fact.
type Fact struct {
	Kind     Kind   `json:"kind"`
	Role     string `json:"role"` // empty: all roles, or none
	Class    Class  `json:"class"`
	Object   string `json:"object"` // for statements, an empty name means the current database
	Name     string `json:"name"`
	Value    string `json:"value"`
	Passes   bool   `json:"passes"`   // WITH ADMIN OPTION, or WITH GRANT OPTION
	Inherits bool   `json:"inherits"` // the option INHERIT of a membership
	Sets     bool   `json:"sets"`     // its option SET
	Grantor  string `json:"grantor"`  // empty: the object's owner, a superuser, or nobody in particular
	Age      int64  `json:"age"`      // a fact needs only older ones of its kind
}

// RoleOptions is the Value of a Role, as an SQL expression over the columns of pg_authid.
const RoleOptions = `concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' ELSE 'NOSUPERUSER' END, CASE WHEN rolinherit THEN 'INHERIT' ELSE 'NOINHERIT' END,
	CASE WHEN rolcreaterole THEN 'CREATEROLE' ELSE 'NOCREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' ELSE 'NOCREATEDB' END,
	CASE WHEN rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' ELSE 'NOREPLICATION' END,
	CASE WHEN rolbypassrls THEN 'BYPASSRLS' ELSE 'NOBYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
	'PASSWORD ' || quote_literal(nullif(rolpassword, '********')), 'VALID UNTIL ' || quote_literal(rolvaliduntil::text))`

// ThisDatabase is the argument of FactsSQL for the current database.
const ThisDatabase = "ARRAY(SELECT oid FROM pg_database WHERE datname = current_database())"

// FactsSQL returns the query of the facts. databases is an SQL expression for an array of OIDs. The query needs a superuser.
func FactsSQL(databases string) string { return facts("SELECT *, xmin FROM pg_authid", databases) }

// PublicFactsSQL is the query of the facts for the current database that any role may run. It leaves out passwords.
var PublicFactsSQL = facts("SELECT *, NULL::xid AS xmin FROM pg_roles", ThisDatabase)

func facts(roles, databases string) string {
	return strings.NewReplacer(":roles", roles, ":databases", databases, ":options", RoleOptions, ":item", pgname.ItemSQL, ":split", splitLists).Replace(factsSQL)
}

// Merged returns a query of the facts in the FROM item from, as other servers can have them too: a privilege or membership that several roles
// have granted is one fact, with all their options. Memberships among predefined roles are left out, since versions differ in them.
func Merged(from string) string {
	return `SELECT kind, role, class, object, name, value, bool_or(passes) AS passes, bool_or(inherits) AS inherits, bool_or(sets) AS sets, '' AS grantor,
		min(age) AS age, of_owner, stored FROM ` + from + ` f WHERE kind <> 'member' OR role !~ '^pg_' OR object !~ '^pg_'
		GROUP BY kind, role, class, object, name, value, of_owner, stored`
}

// Read returns this server's facts, with those of the current database.
func Read(ctx context.Context, conn *pgx.Conn) ([]Fact, error) {
	return read(ctx, conn, FactsSQL(ThisDatabase))
}

// ReadMerged is Read for another server. See Merged.
func ReadMerged(ctx context.Context, conn *pgx.Conn) ([]Fact, error) {
	return read(ctx, conn, Merged("("+FactsSQL(ThisDatabase)+")"))
}

func read(ctx context.Context, conn *pgx.Conn, query string) ([]Fact, error) {
	rows, _ := conn.Query(ctx, `SELECT kind, role, class, object, name, value, passes, inherits, sets, grantor, age FROM (`+query+`) f
		ORDER BY kind, role COLLATE "C", class, object COLLATE "C", name COLLATE "C"`)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Fact])
	if err != nil {
		return nil, fmt.Errorf("read the roles: %w", err)
	}
	return all, nil
}

// Statements returns what turns have, which is of conn's server, into want, which is of another. A REVOKE may take further facts with it, so
// read them again afterwards. Neither set may have a fact of kind "fixed".
func Statements(ctx context.Context, conn *pgx.Conn, have, want []Fact) ([]string, error) {
	var settings []Fact // without their values
	for _, f := range want {
		if f.Kind == Setting {
			settings = append(settings, Fact{Kind: Setting, Name: f.Name})
		}
	}
	find := ListsSQL(mtm.QuoteLiteral(asJSON(settings)), "PERFORM set_config('mtm.lists', lists::text, false)")
	if err := conn.PgConn().Exec(ctx, "DO "+mtm.QuoteLiteral(find)).Close(); err != nil {
		return nil, fmt.Errorf("find the settings that are lists: %w", err)
	}
	rows, _ := conn.Query(ctx, "SELECT statement FROM ("+StatementsSQL("current_setting('mtm.lists')")+"\n) s", asJSON(have), asJSON(want), true)
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("compare the roles: %w", err)
	}
	return all, nil
}

func asJSON(facts []Fact) string {
	text, _ := anybytes.Marshal(append([]Fact{}, facts...)) // strings and numbers always encode
	return string(text)
}
