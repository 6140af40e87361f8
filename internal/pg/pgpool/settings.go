package pgpool

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgname"
)

// This file has the settings of all of mtm's sessions. They override what a server, a database or a role sets for clients: mtm's own work takes
// the time and the room that it needs. A caller that wants another value names the setting in its configuration, or sets it later.
//
// The scenario TestHostileSettings fails for a limit, a timeout or a setting of statement behavior that nobody has classified.

// params are values by the names of settings.
type params = map[string]string

// login must hold before a session's first statement. Any role may set them.
var login = params{
	"statement_timeout": "0", "lock_timeout": "0", "transaction_timeout": "0", "idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0",
	"wal_sender_timeout": "60s", "tcp_user_timeout": "0", "role": "none", "local_preload_libraries": "", "exit_on_error": "off",
	clientEncoding: "UTF8", "standard_conforming_strings": "on", "jit": "off",
}

// working are the others that any role may set.
var working = params{
	"default_transaction_read_only": "off", "default_transaction_deferrable": "off", "row_security": "off", "restrict_nonsystem_relation_kind": "",
	"gin_fuzzy_search_limit": "0", "vacuum_cost_delay": "0", "client_connection_check_interval": "0",
	"client_min_messages": "error", "array_nulls": "on", "quote_all_identifiers": "off", "xmloption": "content",
	"enable_indexscan": "on", "enable_tidscan": "on", "enable_nestloop": "on", "from_collapse_limit": "8", "join_collapse_limit": "8",
	"geqo_pool_size": "0", "geqo_generations": "0",
}

// privileged need a superuser, or a grant.
var privileged = params{"temp_file_limit": "-1", "zero_damaged_pages": "off", "ignore_checksum_failure": "off"}

// pluginSQL lets a session load pgoutput, and keeps what the two lists have for the users' libraries. Some servers lack the first.
const pluginSQL = `SELECT pg_catalog.set_config(name, pg_catalog.regexp_replace(pg_catalog.concat(value, separator, own), '^("")?[,:]', ''), false)
	FROM (VALUES ('output_plugin_libraries', ',', 'pgoutput'), ('dynamic_library_path', ':', '$libdir')) s (name, separator, own),
		pg_catalog.current_setting(name, true) value
	WHERE pg_catalog.array_position(pg_catalog.string_to_array(value, separator), own) IS NULL AND value IS NOT NULL;`

// isolation is set after the login, so that pg_settings.reset_val still shows the clients' level, which nodes compare. A session that runs
// RESET ALL has it from Notation.
const isolation, readCommitted = "default_transaction_isolation", "read committed"

// loginTriggers keeps login event triggers from firing: what they write would be on this node only, and one that fails would lock mtmd out.
const loginTriggers = "event_triggers"

// EventTriggersOn lets event triggers fire in a session of Open. It must follow RESET ALL.
const EventTriggersOn = "SELECT pg_catalog.set_config('event_triggers', 'on', false) WHERE pg_catalog.current_setting('event_triggers', true) IS NOT NULL"

// newer lists the settings that some servers lack, and refuse a login for. A server that lacks those of one entry lacks those before it too.
var newer = [][]string{
	{"transaction_timeout", loginTriggers}, // from 17 on
	{"restrict_nonsystem_relation_kind"},   // from 15.8 and 16.4 on
}

// Notation returns the further settings of a session whose values go to another node: each value is written and read in one way everywhere.
func Notation() map[string]string {
	return params{
		"DateStyle": "ISO, MDY", "IntervalStyle": "postgres", "extra_float_digits": "3", "TimeZone": "UTC", "bytea_output": "hex", "lc_monetary": "C",
		isolation: readCommitted,
	}
}

// Pins reports whether mtm's sessions have a value of their own for a setting.
func Pins(name string) bool {
	all := params{isolation: "", loginTriggers: ""}
	fill(all, login, working, privileged)
	_, is := all[name]
	return is
}

// Unpin removes from the parameters of an operator's connection string what would take the place of mtm's own values.
func Unpin(parameters map[string]string) {
	maps.DeleteFunc(parameters, func(name, _ string) bool { return Pins(pgname.Fold(name)) })
}

// fill gives p the values of the settings that it does not name.
func fill(p params, defaults ...params) {
	for _, some := range defaults {
		for name, value := range some {
			if _, named := p[name]; !named {
				p[name] = value
			}
		}
	}
}

// Options returns the settings of a superuser's session as PGOPTIONS, for one of PostgreSQL's programs. known lists those that its server has.
func Options(known []string) string {
	all := Notation()
	fill(all, login, working, privileged, params{loginTriggers: "off"})
	var options strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if name == "role" || slices.Contains(known, name) { // pg_settings does not list role
			fmt.Fprintf(&options, " -c %s=%s", name, strings.ReplaceAll(all[name], " ", `\ `))
		}
	}
	return options.String()
}

// Shielded opens a session for any role by connect, which uses conf and may be called several times. The session gets those of mtm's settings
// that its role may set. RESET ALL leaves it only with what a login needs.
func Shielded[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	late := params{isolation: readCommitted}
	fill(late, working, privileged)
	var rows []string
	for _, name := range slices.Sorted(maps.Keys(late)) {
		if _, named := conf.RuntimeParams[name]; !named {
			rows = append(rows, fmt.Sprintf("('%s', '%s', %t)", name, late[name], privileged[name] == ""))
		}
	}
	// It does not read pg_settings, which may need a temporary file.
	sql := `SELECT pg_catalog.set_config(name, value, false) FROM (VALUES ` + strings.Join(rows, ", ") + `) s (name, value, free)
		WHERE pg_catalog.current_setting(name, true) IS NOT NULL AND (free OR pg_catalog.has_parameter_privilege(name, 'SET'))`
	afterLogin(conf, func() string { return sql })
	return logIn(conf, connect)
}

// asSuperuser is Shielded for a superuser, whose settings outlast RESET ALL.
func asSuperuser[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	fill(conf.RuntimeParams, working, privileged, params{"session_replication_role": "replica", loginTriggers: "off"})
	afterLogin(conf, func() (sql string) {
		if _, named := conf.RuntimeParams[isolation]; !named {
			sql = "SET " + isolation + " = '" + readCommitted + "';"
		}
		sql += pluginSQL
		if _, off := conf.RuntimeParams[loginTriggers]; off {
			sql += EventTriggersOn
		}
		return sql
	})
	c, err := logIn(conf, connect)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.File == "dfmgr.c" {
		// The replay of DDL may need these libraries, so they are left out only if one cannot be loaded.
		conf.RuntimeParams["session_preload_libraries"] = ""
		return logIn(conf, connect)
	}
	return c, err
}

// afterLogin makes what sql returns, if anything, the first request of conf's sessions.
func afterLogin(conf *pgconn.Config, sql func() string) {
	after := conf.AfterConnect
	conf.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if text := sql(); text != "" {
			if err := conn.Exec(ctx, text).Close(); err != nil {
				return err
			}
		}
		if after == nil {
			return nil
		}
		return after(ctx, conn)
	}
}

// logIn connects with the settings of login. It leaves out those that the server lacks.
func logIn[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	fill(conf.RuntimeParams, login)
	connect = inItsEncoding(conf, connect)
	known := knownOf(conf)
	if known.plain {
		plainFirst(conf)
	}
	for lacks := known.lacks; ; lacks++ {
		for _, name := range slices.Concat(newer[:lacks]...) {
			delete(conf.RuntimeParams, name)
		}
		c, err := connect()
		if err == nil && lacks > known.lacks {
			learn(conf, func(s *server) { s.lacks = lacks })
		}
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "42704" || lacks == len(newer) { // undefined_object
			return c, err
		}
	}
}
