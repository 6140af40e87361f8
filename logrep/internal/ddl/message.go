package ddl

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/internal/base/sqltoken"
	"mtm/logrep/internal/postgres"
)

// Message is the content of a logical message "mtm.ddl": a statement and the surroundings in which it ran. Between
// it and "mtm.ddlend" come the row changes that PostgreSQL made for it; running the text makes them here, so they are
// left out, but for statements whose text runs without its rows (see WithoutRows).
type Message struct {
	V           int               `json:"v"` // 1
	Text        string            `json:"text"`
	Role        string            `json:"role"`         // current_user; empty: as session_user
	SessionUser string            `json:"session_user"` // empty: ours
	SearchPath  string            `json:"search_path"`
	Settings    map[string]string `json:"settings"`
	// Of CREATE TABLE … AS EXECUTE: the name of the prepared statement, and the PREPARE that makes it.
	Prepared string `json:"prepared,omitempty"`
	Prepare  string `json:"prepare,omitempty"`
	// The origin's database; the start of the transaction, in the session's time zone; and the settings that the text names.
	Database      string            `json:"database,omitempty"`
	Now           string            `json:"now,omitempty"`
	NamedSettings map[string]string `json:"named_settings,omitempty"`
	// The origin's databases that are not replicated, if the text may name one.
	LocalDatabases []string `json:"local_databases,omitempty"`
	// Of a statement that may run an extension's script: the search_path with which the session began.
	StartPath *string `json:"start_path,omitempty"`
	// Of DDL in a function, up to capture: Text may hold several statements, and the Nth runs, from 1 and round and round. Only
	// those count that fire event triggers, unless CountsAll.
	Nth       int  `json:"nth,omitempty"`
	CountsAll bool `json:"counts_all,omitempty"`
}

// Escapes reports whether a backslash is an escape in the plain strings of Text.
func (d *Message) Escapes() bool { return d.Settings["standard_conforming_strings"] == "off" }

// These belong to the worker, whatever the client had.
var keptSettings = map[string]bool{
	"session_replication_role": true, "client_encoding": true, "role": true, "session_authorization": true,
	"application_name": true, "client_min_messages": true, "statement_timeout": true, "lock_timeout": true,
	"idle_in_transaction_session_timeout": true, "idle_session_timeout": true, "transaction_timeout": true,
	"default_transaction_read_only": true, "transaction_read_only": true, "transaction_isolation": true,
	"transaction_deferrable": true, "default_transaction_isolation": true, "search_path": true, "is_superuser": true,
}

// lockRoles makes transactions about roles meet, in one order on all nodes. PostgreSQL's own locks let GRANT, REVOKE and DROP OWNED pass a DROP ROLE of the
// role that they name; whoever recovers such transactions one after the other could then find the role gone, and never get on. At its origin each writes to one of
// these tables, mostly, and so holds a lock that this one waits for. Nobody who reads them, as every login does, waits for either.
const lockRoles = "LOCK TABLE pg_catalog.pg_authid, pg_catalog.pg_auth_members IN SHARE ROW EXCLUSIVE MODE"

// lockOne and lockMany make what GRANT ON ALL TABLES IN SCHEMA and ALTER DEFAULT PRIVILEGES come to the same on all nodes: a transaction that makes an object
// is before such a one everywhere, or behind it. Where they run, schema mtm's event trigger takes the same locks.
const (
	lockOne  = "LOCK TABLE pg_catalog.pg_default_acl IN ROW EXCLUSIVE MODE"
	lockMany = "LOCK TABLE pg_catalog.pg_default_acl IN SHARE ROW EXCLUSIVE MODE"
)

// Locks is what must be locked before the statement runs, so that it is in the same order with others on all nodes.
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

// aboutRoles reports whether the statement names roles without a lock on them.
func (s Text) aboutRoles() bool {
	switch s.word(0) {
	case "create", "alter", "drop", "reassign":
		return slices.Contains([]string{"role", "user", "group", "owned"}, s.word(1))
	case "grant", "revoke":
		return s.find("on") < 0 // of membership
	}
	return false
}

// AddSettings adds those that the replay of s needs: the clauses for the event triggers, and what SET … FROM CURRENT has stored at the
// origin. r may be nil.
func (d *Message) AddSettings(s Text, r *Report) {
	named := map[string]string{}
	maps.Copy(named, d.NamedSettings)
	if s.clauses()&sqltoken.FullIdentity != 0 {
		named["mtm.replayed_clauses"] = sqltoken.FullIdentity.String()
	}
	if from := s.find("from"); r != nil && from > 0 && s.word(from+1) == "current" {
		for _, entry := range r.Configured {
			name, value, _ := strings.Cut(entry, "=")
			if _, sent := d.Settings[name]; !sent {
				named[sqltoken.Fold(name)] = value
			}
		}
	}
	d.NamedSettings = named
}

func (d *Message) names() []string {
	names := []string{"search_path"}
	for name := range d.Settings {
		if !keptSettings[strings.ToLower(name)] {
			names = append(names, name)
		}
	}
	slices.Sort(names[1:])
	return names
}

// Enter sets everything as the client had it, until leave or the end of the transaction. What this version of PostgreSQL
// does not have is passed over. Planning is for whatever the text does, not for finding rows by key.
func (d *Message) Enter() string {
	var b strings.Builder
	b.WriteString("SELECT pg_catalog.set_config(n, v, true) FROM (VALUES ('enable_seqscan', 'on'), ('event_triggers', 'on')")
	for _, name := range d.names() {
		value := d.Settings[name]
		switch name {
		case "search_path":
			value = d.SearchPath
		case "check_function_bodies": // the origin has, and a body may name its temporary tables
			value = "off"
		}
		fmt.Fprintf(&b, ", (%s, %s)", mtm.QuoteLiteral(name), mtm.QuoteLiteral(value))
	}
	b.WriteString(") s (n, v) WHERE pg_catalog.strpos(n, '.') > 0 " +
		"OR pg_catalog.current_setting(n, true) IS NOT NULL;")
	if d.SessionUser != "" {
		fmt.Fprintf(&b, "SET LOCAL SESSION AUTHORIZATION %s;", postgres.QuoteIdent(d.SessionUser))
	}
	return b.String()
}

// EnterNamed sets what the text names. It runs as the session's user, who could set these at the origin: here one may be a module's, and
// for superusers.
func (d *Message) EnterNamed() string { return d.setNamed(mtm.QuoteLiteral) }

// setNamed gives each named setting, but those of the worker, the value that spell makes of the origin's.
func (d *Message) setNamed(spell func(string) string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(d.NamedSettings)) {
		if !keptSettings[name] {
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

// Deallocate forgets the client's prepared statement, if there is one: a transaction that failed may have left it.
func (d *Message) Deallocate() string {
	return "DO " + mtm.QuoteLiteral("BEGIN IF EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE name = "+
		mtm.QuoteLiteral(d.Prepared)+") THEN DEALLOCATE "+postgres.QuoteIdent(d.Prepared)+"; END IF; END")
}

// Leave undoes Enter, and a SET search_path of the statement itself: NULL stands for what the worker's connection started with. Neither reads pg_settings, which takes a millisecond.
func (d *Message) Leave() string {
	quoted := []string{"'enable_seqscan'"}
	for _, name := range d.names() {
		if !strings.Contains(name, ".") && name != "search_path" { // mtm.sequence_mode also holds for what completes the statement
			quoted = append(quoted, mtm.QuoteLiteral(name))
		}
	}
	return "SET search_path = ''; SET LOCAL ROLE none; SET LOCAL SESSION AUTHORIZATION DEFAULT;" + // his "=" is not ours
		d.setNamed(func(string) string { return "NULL" }) +
		"SELECT pg_catalog.set_config(n, NULL, true) FROM pg_catalog.unnest(ARRAY[" + strings.Join(quoted, ", ") +
		"]) n WHERE pg_catalog.current_setting(n, true) IS NOT NULL"
}
