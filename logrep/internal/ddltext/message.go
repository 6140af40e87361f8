package ddltext

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/sqltoken"
	"mtm/logrep/internal/postgres"
)

// Message is the content of an "mtm.ddl" logical message: a DDL statement, and the role and settings with which it ran. The row changes that the
// statement made follow, up to "mtm.ddlend". Other nodes skip those rows, because replaying the text makes them again, unless the statement is
// replayed without its data (see WithoutRows).
type Message struct {
	V           int               `json:"v"` // V is the version of the format, which is 1.
	Text        string            `json:"text"`
	Role        string            `json:"role"`         // Role is the origin's current_user, or empty if it equals SessionUser.
	SessionUser string            `json:"session_user"` // SessionUser is the origin's session_user, or empty to run as mtm's own user.
	SearchPath  string            `json:"search_path"`
	Settings    map[string]string `json:"settings"`
	// Tuning has the session's settings that change only how the statement runs, such as maintenance_work_mem. Settings has those that change what it does.
	Tuning map[string]string `json:"tuning,omitempty"`
	// For CREATE TABLE AS EXECUTE, Prepared is the name of the prepared statement, and Prepare is the PREPARE that creates it.
	Prepared string `json:"prepared,omitempty"`
	Prepare  string `json:"prepare,omitempty"`
	// Database is the name of the origin's database. Now is the transaction's start time, in the session's time zone. NamedSettings has the values
	// of the settings that Text names.
	Database      string            `json:"database,omitempty"`
	Now           string            `json:"now,omitempty"`
	NamedSettings map[string]string `json:"named_settings,omitempty"`
	// LocalDatabases lists the origin's databases that are not replicated. It is set only if Text may name one.
	LocalDatabases []string `json:"local_databases,omitempty"`
	// StartPath is the search_path with which the client connected. It is set only if the statement may run an extension's script, which can read
	// that value. Other nodes then replay the statement in a session that connects with the same path.
	StartPath *string `json:"start_path,omitempty"`
	// For DDL in a function, Text may at first hold a whole function body or EXECUTE string, until RunningStatement cuts it down to the statement
	// that ran. Nth is that statement's number, from 1, modulo the number of statements, since the text may run repeatedly. Only statements that fire
	// event triggers are counted, unless CountsAll is set.
	Nth       int  `json:"nth,omitempty"`
	CountsAll bool `json:"counts_all,omitempty"`
}

// Escapes reports whether a backslash is an escape in the plain strings of Text.
func (d *Message) Escapes() bool { return d.Settings["standard_conforming_strings"] == "off" }

// workerSettings lists the settings that keep the apply worker's values during a DDL replay, whatever the client's session had.
var workerSettings = map[string]bool{
	"session_replication_role": true, "client_encoding": true, "role": true, "session_authorization": true,
	"application_name": true, "client_min_messages": true, "statement_timeout": true, "lock_timeout": true,
	"idle_in_transaction_session_timeout": true, "idle_session_timeout": true, "transaction_timeout": true,
	"default_transaction_read_only": true, "transaction_read_only": true, "transaction_isolation": true,
	"transaction_deferrable": true, "default_transaction_isolation": true, "search_path": true, "is_superuser": true,
}

// lockRoles serializes transactions that change roles, so that they have the same order on all nodes. PostgreSQL's own locks let GRANT, REVOKE and
// DROP OWNED run concurrently with a DROP ROLE of the role that they name. A node that recovers them one by one could then find the role gone, and
// be stuck forever. On its origin, such a statement usually writes to one of these catalogs, and so holds a conflicting lock. Readers of the
// catalogs, such as logins, wait for neither lock.
const lockRoles = "LOCK TABLE pg_catalog.pg_authid, pg_catalog.pg_auth_members IN SHARE ROW EXCLUSIVE MODE"

// lockOne and lockMany give GRANT ON ALL TABLES IN SCHEMA and ALTER DEFAULT PRIVILEGES the same effect on all nodes. Those statements
// take lockMany, and all other DDL takes lockOne, so an object is created either before them on every node, or after them. On the
// origin, mtm's event trigger takes the same locks.
const (
	lockOne  = "LOCK TABLE pg_catalog.pg_default_acl IN ROW EXCLUSIVE MODE"
	lockMany = "LOCK TABLE pg_catalog.pg_default_acl IN SHARE ROW EXCLUSIVE MODE"
)

// Locks returns the LOCK TABLE statements to run before the replay, so that the DDL has the same order relative to other DDL on all nodes.
func (d *Message) Locks() string {
	s, sql := ScanText(d.Text, d.Escapes()), lockOne
	if s.clauses()&sqltoken.Many != 0 {
		sql = lockMany
	}
	if s.aboutRoles() {
		sql += "; " + lockRoles
	}
	return sql
}

// aboutRoles reports whether the statement changes roles, their memberships or what they own. PostgreSQL takes no lock on the roles that it names.
func (s Text) aboutRoles() bool {
	switch s.Folded(0) {
	case "create", "alter", "drop", "reassign":
		return slices.Contains([]string{"role", "user", "group", "owned"}, s.Folded(1))
	case "grant", "revoke":
		return s.find("on") < 0 // A GRANT or REVOKE without ON changes role membership.
	}
	return false
}

// AddSettings adds to d.NamedSettings what replaying the DDL statement s needs. For REPLICA IDENTITY FULL, that is a flag that makes mtm's event
// triggers treat the identity as the user's choice, and no longer as one that mtm set and may revert. For a function's SET FROM CURRENT, it is the
// values that were stored on the node that ran s, taken from r, which may be nil.
func (d *Message) AddSettings(s Text, r *Report) {
	named := map[string]string{}
	maps.Copy(named, d.NamedSettings)
	if s.clauses()&sqltoken.FullIdentity != 0 {
		named["mtm.replayed_clauses"] = sqltoken.FullIdentity.String()
	}
	if from := s.find("from"); r != nil && from > 0 && s.Folded(from+1) == "current" {
		for _, entry := range r.Configured {
			name, value, _ := strings.Cut(entry, "=")
			if _, sent := d.Settings[name]; !sent {
				named[pgname.Fold(name)] = value
			}
		}
	}
	d.NamedSettings = named
}

func (d *Message) names() []string {
	names := []string{"search_path"}
	for name := range d.Settings {
		if !workerSettings[pgname.Fold(name)] {
			names = append(names, name)
		}
	}
	slices.Sort(names[1:])
	return names
}

// Enter returns SQL that applies the client's settings and session user, until Leave or the end of the transaction. Settings that this version of
// PostgreSQL lacks are skipped. It also enables sequential scans, which a worker otherwise disables because it finds rows by key.
func (d *Message) Enter() string {
	var b strings.Builder
	b.WriteString(pgpool.Tune(d.Tuning, true, d.SessionUser, d.Role)) // before search_path is the client's
	b.WriteString("SELECT pg_catalog.set_config(n, v, true) FROM (VALUES ")
	if _, tuned := d.Tuning["enable_seqscan"]; !tuned {
		b.WriteString("('enable_seqscan', 'on'), ")
	}
	b.WriteString("('event_triggers', 'on')")
	for _, name := range d.names() {
		value := d.Settings[name]
		switch name {
		case "search_path":
			value = d.SearchPath
		case "check_function_bodies": // The origin has checked the bodies already, and a body may name temporary tables that exist only there.
			value = "off"
		}
		fmt.Fprintf(&b, ", (%s, %s)", mtm.QuoteLiteral(name), mtm.QuoteLiteral(value))
	}
	b.WriteString(") s (n, v) WHERE pg_catalog.strpos(n, '.') > 0 " +
		"OR pg_catalog.current_setting(n, true) IS NOT NULL")
	if heads := d.Settings[seqhead.Setting]; heads == seqhead.Bounded || heads == seqhead.Unbounded {
		b.WriteString(" OR 'mtm.follow_deal'::pg_catalog.regproc IS NULL") // fails until schema mtm is upgraded, which would not leave a head to the origin
	}
	b.WriteString(";")
	if d.SessionUser != "" {
		fmt.Fprintf(&b, "SET LOCAL SESSION AUTHORIZATION %s;", postgres.QuoteIdent(d.SessionUser))
	}
	return b.String()
}

// EnterNamed returns SQL that applies the origin's values of the settings that the DDL statement may read by name, as with current_setting('app.x').
// The SQL must run as the client's session user, so that PostgreSQL checks the permission: a name that anybody could set on the origin may be a
// superuser-only setting of a module that is loaded here.
func (d *Message) EnterNamed() string { return d.setNamed(mtm.QuoteLiteral) }

// setNamed returns SQL that sets each setting that the DDL statement may read by name, as with current_setting('app.x'). It skips those on
// which the apply worker depends, such as session_replication_role and timeouts. spell turns the value that the setting had on the origin
// into the SQL expression to assign.
func (d *Message) setNamed(spell func(string) string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(d.NamedSettings)) {
		if !workerSettings[name] {
			fmt.Fprintf(&b, "SELECT pg_catalog.set_config(%s, %s, true);", mtm.QuoteLiteral(name), spell(d.NamedSettings[name]))
		}
	}
	return b.String()
}

func (d *Message) EnterRole() string {
	if d.Role == "" || d.Role == d.SessionUser {
		return ""
	}
	return "SET LOCAL ROLE " + postgres.QuoteIdent(d.Role)
}

// Deallocate returns SQL that drops the client's prepared statement d.Prepared if it exists. A failed transaction may have left it in the session.
func (d *Message) Deallocate() string {
	return "DO " + mtm.QuoteLiteral("BEGIN IF EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE name = "+
		mtm.QuoteLiteral(d.Prepared)+") THEN DEALLOCATE "+postgres.QuoteIdent(d.Prepared)+"; END IF; END")
}

// Leave returns SQL that restores the worker's own role and settings after it has replayed DDL with the client's. That
// includes any SET search_path in the statement. Setting a value to NULL restores the one with which the worker connected.
// Neither Enter nor Leave reads pg_settings, which takes a millisecond.
func (d *Message) Leave() string {
	quoted := []string{"'enable_seqscan'"}
	for _, name := range slices.AppendSeq(d.names(), maps.Keys(d.Tuning)) {
		// When the worker's settings are restored after replaying DDL, custom ones (those with a dot) keep the client's values. The
		// client's mtm.sequence_mode, which decides how sequences avoid other nodes' values, must also apply to what mtm does with
		// sequences after the statement.
		if !strings.Contains(name, ".") && name != "search_path" {
			quoted = append(quoted, mtm.QuoteLiteral(name))
		}
	}
	// Empty search_path first, because the client's path could resolve "=" to the client's own operator.
	return "SET search_path = ''; SET LOCAL ROLE none; SET LOCAL SESSION AUTHORIZATION DEFAULT;" +
		d.setNamed(func(string) string { return "NULL" }) +
		"SELECT pg_catalog.set_config(n, NULL, true) FROM pg_catalog.unnest(ARRAY[" + strings.Join(quoted, ", ") +
		"]) n WHERE pg_catalog.current_setting(n, true) IS NOT NULL"
}
