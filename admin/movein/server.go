package movein

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/hidden"
)

// Server is what a superuser's session finds.
type Server struct {
	Rules     []Rule
	From      netip.Addr // of that session; invalid: it came by the socket
	MD5Roles  []Role     // that can log in, and have an MD5 password
	Databases []string   // that users made, but for the replicated one
	HasRoles  bool       // users have made some, beside mtmd's
	TLS       TLS        // as the gateway takes it over

	database string
}

// Role is a role and those that it is a member of.
type Role struct {
	Name   string
	Groups []string
}

// maxListed bounds the roles and the databases that are read.
const maxListed = 1000

const (
	serverSQL = `SELECT coalesce(pg_catalog.host(pg_catalog.inet_client_addr()), ''),
		ARRAY(SELECT datname::text FROM pg_catalog.pg_database
			WHERE datname <> ALL (ARRAY[$1, 'postgres', 'template0', 'template1', 'mtm_filling', 'mtm_before']) AND datname !~ $4 ORDER BY 1 LIMIT $3),
		EXISTS (SELECT FROM pg_catalog.pg_authid WHERE oid >= 16384 AND rolname <> ALL (ARRAY[$2, 'mtm_admin', 'mtm_direct'])),
		ssl, ssl AND pg_catalog.current_setting('ssl_ca_file') <> '' FROM (SELECT pg_catalog.current_setting('ssl') = 'on') s (ssl)`

	md5RolesSQL = `SELECT r.rolname::text, ARRAY(WITH RECURSIVE groups (id) AS (
			SELECT r.oid UNION SELECT roleid FROM pg_catalog.pg_auth_members, groups WHERE member = id) SELECT pg_catalog.pg_get_userbyid(id)::text FROM groups)
		FROM pg_catalog.pg_authid r WHERE rolcanlogin AND pg_catalog.starts_with(rolpassword, 'md5') ORDER BY 1 LIMIT $1`
)

// Read surveys the server of conn, whose search_path no ordinary role controls. mtmd replicates database, and logs in as user.
func Read(ctx context.Context, conn *pgx.Conn, database, user string) (s Server, err error) {
	s.database = database
	var from string
	err = conn.QueryRow(ctx, serverSQL, database, user, maxListed, hidden.Pattern).Scan(&from, &s.Databases, &s.HasRoles, &s.TLS.OnServer, &s.TLS.ClientCAs)
	if err == nil {
		s.From, _ = netip.ParseAddr(from)
		rows, _ := conn.Query(ctx, md5RolesSQL, maxListed)
		s.MD5Roles, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Role])
	}
	if err == nil {
		rows, _ := conn.Query(ctx, rulesSQL)
		s.Rules, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Rule])
	}
	if err != nil {
		return Server{}, fmt.Errorf("read the server's roles, databases and pg_hba.conf: %w", err)
	}
	return s, nil
}

// IsNew reports whether nobody has used the server yet, or chosen who may reach it: it has no roles or further databases, and its
// rules are about loopback only.
func (s Server) IsNew() bool {
	return !s.HasRoles && len(s.Databases) == 0 && !slices.ContainsFunc(s.Rules, func(r Rule) bool {
		network, isNetwork := r.network()
		return r.Type != "local" && (!isNetwork || !network.Addr().IsLoopback() || r.Method == "reject")
	})
}

// backendMethod is the method by which PostgreSQL authenticates a role that the gateway passes on. Patterns and host names are passed over.
func (s Server) backendMethod(role Role) string {
	for _, r := range s.Rules {
		reaches := r.Type == "local" && !s.From.IsValid() || r.Type != "local" && s.From.IsValid() && r.contains(netip.PrefixFrom(s.From, s.From.BitLen()))
		if reaches && r.Covers(s.database, role) {
			return r.Method
		}
	}
	return "reject"
}
