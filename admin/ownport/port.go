package ownport

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/admin/movein"
	"mtm/internal/pg/hidden"
	"mtm/sql/schema"
)

const (
	// PrepareSQL prepares a server.
	PrepareSQL = "CREATE ROLE " + schema.DirectRole + " NOLOGIN"
	// Fix says what to do about openings.
	Fix = "Point their programs at the gateway. Then remove the rule, or run mtmctl setup on that machine."

	everyone    = "all"
	directGroup = "+" + schema.DirectRole
)

// Port is who may use a server's port.
type Port struct {
	Prepared bool

	server     movein.Server
	socketOnly bool             // the server has no TCP port, as in a container
	local      []string         // the databases that are not replicated
	users      map[string]users // by the entries in the rules' column of users
}

// users are the roles that one entry of a rule covers.
type users struct {
	Ordinary   bool     // one of them is, and can log in
	Privileged []string // those that can log in
}

// localSQL lists the databases that clients can use, but for this one, those of $1, and those that the query %s names.
const localSQL = `SELECT pg_catalog.to_regrole('` + schema.DirectRole + `') IS NOT NULL, ARRAY(SELECT datname::text FROM pg_catalog.pg_database d
	WHERE datallowconn AND datname NOT IN (pg_catalog.current_database(), 'template1', 'mtm_filling', 'mtm_before') AND datname <> ALL (coalesce($1::text[], '{}'))
		AND datname !~ $2 AND NOT %s ORDER BY 1)`

const replicatedSQL = `EXISTS (SELECT FROM mtm.databases WHERE datoid = d.oid OR due_name = d.datname)`

// usersSQL gives the users of each entry in $1.
const usersSQL = `SELECT pg_catalog.json_object_agg(entry, (
	WITH RECURSIVE members (id) AS (SELECT oid FROM pg_catalog.pg_authid WHERE '+' || rolname = entry
		UNION SELECT member FROM pg_catalog.pg_auth_members, members WHERE roleid = id)
	SELECT pg_catalog.json_build_object('Ordinary', pg_catalog.bool_or(NOT rolsuper AND NOT rolreplication),
		'Privileged', pg_catalog.array_agg(rolname ORDER BY rolname) FILTER (WHERE rolsuper OR rolreplication))
	FROM pg_catalog.pg_authid WHERE rolcanlogin AND CASE pg_catalog.left(entry, 1) WHEN '+' THEN oid IN (TABLE members)
		WHEN '/' THEN rolname ~ pg_catalog.substr(entry, 2) ELSE entry IN ('all', rolname::text) END)) FROM pg_catalog.unnest($1::text[]) entry`

// Read surveys the port of server. conn is a superuser's session in the main database. The databases adding count as replicated.
func Read(ctx context.Context, conn *pgx.Conn, server movein.Server, adding ...string) (Port, error) {
	p := Port{server: server}
	var replicated string
	err := conn.QueryRow(ctx, `SELECT CASE WHEN pg_catalog.to_regclass('mtm.databases') IS NULL THEN 'false' ELSE $1 END,
		setting = '' AND NOT pending_restart FROM pg_catalog.pg_settings WHERE name = 'listen_addresses'`, replicatedSQL).Scan(&replicated, &p.socketOnly)
	if err == nil {
		err = conn.QueryRow(ctx, fmt.Sprintf(localSQL, replicated), adding, hidden.Pattern).Scan(&p.Prepared, &p.local)
	}
	var entries []string
	for _, r := range server.Rules {
		if p.reachesReplicated(r) {
			entries = append(append(entries, directGroup), r.Users...)
		}
	}
	if slices.Sort(entries); err == nil && len(entries) > 0 {
		err = conn.QueryRow(ctx, usersSQL, slices.Compact(entries)).Scan(&p.users)
	}
	if err != nil {
		return Port{}, fmt.Errorf("find out who may use PostgreSQL's own port: %w", err)
	}
	return p, nil
}

// reachesReplicated reports whether the rule admits direct connections to a database that is replicated, or may be so later.
func (p Port) reachesReplicated(r movein.Rule) bool {
	replicated := func(name string) bool { return name != "replication" && !slices.Contains(p.local, name) }
	return !p.socketOnly && r.Problem == "" && r.Method != "reject" && !p.server.OnlyBesideGateway(r) && slices.ContainsFunc(r.Databases, replicated)
}

// isOrdinary reports whether an entry of a rule covers an ordinary role, or every role that will be created.
func (p Port) isOrdinary(entry string) bool { return entry == everyone || p.users[entry].Ordinary }

// Openings lists the rules that open the port.
func (p Port) Openings() (open []movein.Rule) {
	for i, r := range p.server.Rules {
		shadowed := slices.ContainsFunc(p.server.Rules[:i], func(earlier movein.Rule) bool { return refusesAll(earlier, r) })
		if p.reachesReplicated(r) && slices.ContainsFunc(r.Users, p.isOrdinary) && !shadowed {
			open = append(open, r)
		}
	}
	return open
}

// refusesAll reports whether the rule earlier certainly refuses every client of r.
func refusesAll(earlier, r movein.Rule) bool {
	covers := func(wide, narrow []string) bool {
		return slices.Contains(wide, everyone) || !slices.ContainsFunc(narrow, func(name string) bool { return !slices.Contains(wide, name) })
	}
	sameAddress := earlier.Address == everyone || earlier.Address == r.Address && earlier.Netmask == r.Netmask
	return earlier.Method == "reject" && (earlier.Type == "host" || earlier.Type == r.Type) && sameAddress &&
		covers(earlier.Databases, r.Databases) && covers(earlier.Users, r.Users)
}

// Describe says where the rules are.
func Describe(rules []movein.Rule) string {
	places := make([]string, len(rules))
	for i, r := range rules {
		places[i] = fmt.Sprintf("%s, line %d", r.File, r.Line)
	}
	return schema.ListNames(places)
}

// narrowing is what takes the place of an opening, in the syntax of pg_hba.conf.
type narrowing struct {
	users     []string // for the same databases
	databases []string // for the same users
}

func (p Port) narrow(r movein.Rule) (n narrowing) {
	direct := p.users[directGroup]
	for _, entry := range r.Users {
		names := p.users[entry].Privileged
		switch {
		case !p.isOrdinary(entry):
			n.users, names = append(n.users, quoteEntry(entry)), nil
		case entry == everyone && !direct.Ordinary:
			n.users = append(n.users, directGroup)
			names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(direct.Privileged, name) })
		}
		for _, name := range names {
			n.users = append(n.users, quote(name))
		}
	}
	if len(n.users) == 0 { // a role that cannot log in: a file without a rule is an error, or is not found by Open
		n.users = []string{schema.DirectRole}
	}
	for _, name := range p.local {
		if slices.Contains(r.Databases, everyone) || slices.Contains(r.Databases, name) {
			n.databases = append(n.databases, quote(name))
		}
	}
	return n
}
