package login

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator/turns"
	"mtm/internal/contract/seqhead"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/internal/plan"
)

// setting is the name of a PostgreSQL configuration parameter, in lower case.
type setting string

// The settings whose value at the start of a session the gateway must know.
const (
	settingReadOnly    setting = "default_transaction_read_only"
	settingSearchPath  setting = "search_path"
	settingClientCheck setting = "client_connection_check_interval"
	settingIsolation   setting = "default_transaction_isolation"
	settingSequences   setting = "mtm.sequence_mode"
	settingHeads       setting = seqhead.Setting
	settingTurns       setting = turns.Setting
)

var knownSettings = []string{
	string(settingReadOnly), string(settingSearchPath), string(settingClientCheck), string(settingIsolation), string(settingRoute), string(settingSequences),
	string(settingTurns),
}

// settings maps the names of settings to their values. A missing setting has PostgreSQL's built-in default.
type settings map[setting]string

// serverSettings caches the values in PostgreSQL's configuration files. The gateway reads them again only after PostgreSQL has reloaded the
// files.
type serverSettings struct {
	loaded time.Time
	values settings
}

// fileSettingsSQL and roleSettingsSQL return the settings with which a session starts, from the configuration files and from ALTER ROLE or ALTER
// DATABASE. A later row overrides an earlier one. Once installed ($3), mtm overwrites the database's default_transaction_read_only to keep direct
// connections read-only, so the user's own value ($4, saved in mtm.node.guard_before) is returned instead.
const (
	fileSettingsSQL = `SELECT lower(name), setting FROM pg_file_settings WHERE lower(name) = ANY ($1) AND error IS NULL ORDER BY seqno`
	roleSettingsSQL = `SELECT name, value FROM (
		SELECT split_part(c, '=', 1), substr(c, strpos(c, '=') + 1), s.setrole <> 0, s.setdatabase <> 0
		FROM pg_db_role_setting s, unnest(s.setconfig) c
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
			AND s.setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = $2::text::name))
			AND NOT ($3 AND s.setrole = 0 AND s.setdatabase <> 0 AND c LIKE 'default_transaction_read_only=%')
		UNION ALL SELECT 'default_transaction_read_only', $4::text, false, true
	) s (name, value, of_role, of_database) WHERE name = ANY ($1) AND value IS NOT NULL ORDER BY of_role, of_database`
)

// serverSQL returns four facts for a login: when the server last loaded its configuration files; whether schema mtm is installed; whether each
// commit's PREPARE TRANSACTION would get its own entry in pg_stat_statements, and flood it (before PostgreSQL 17); and whether mtm must work around
// the refusal to update published tables that have a virtual generated column and no key (from PostgreSQL 18).
const serverSQL = `SELECT pg_conf_load_time(), to_regclass('mtm.node') IS NOT NULL,
	current_setting('pg_stat_statements.max', true) IS NOT NULL AND current_setting('server_version_num')::int < 170000,
	current_setting('server_version_num')::int >= 180000`

// These keys store, with a login's settings, which workarounds its session needs: against flooding pg_stat_statements with an entry for each PREPARE
// TRANSACTION, and for updating tables with virtual generated columns. PostgreSQL has no such settings, so no client can set them.
const (
	settingTracksGIDs setting = "tracks gids"
	settingVirtual    setting = "has virtual columns"
)

// sessionDefaults returns the settings with which a session of the replicated database would start without the gateway. If nothing sets mtm.route or
// mtm.sequence_mode, it adds the value configured for the whole cluster, if any, to both the result and the startup packet st.
func (g *Gate) sessionDefaults(ctx context.Context, in *Place, user string, st *startup) (settings, error) {
	values := settings{}
	if err := in.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error { return g.readDefaults(ctx, in, conn, user, values) }); err != nil {
		return nil, err
	}
	maps.Copy(values, st.settings())
	cluster := g.Cluster()
	for name, value := range (settings{settingRoute: cluster.Route, settingSequences: cluster.SequenceMode}) {
		if values[name] == "" && value != "" {
			values[name], st.params = value, append(st.params, [2]string{string(name), value})
		}
	}
	g.allowDeals(st, values)
	return values, nil
}

// readDefaults puts into values what the server, the database and the role set.
func (g *Gate) readDefaults(ctx context.Context, in *Place, conn *pgx.Conn, user string, values settings) error {
	var loaded time.Time
	var installed, tracks, virtual bool
	if err := conn.QueryRow(ctx, serverSQL).Scan(&loaded, &installed, &tracks, &virtual); err != nil {
		return err
	}
	values[settingTracksGIDs], values[settingVirtual] = strconv.FormatBool(installed && tracks), strconv.FormatBool(installed && virtual)
	in.NoteSchema(ctx, conn, installed)
	files := g.files.Load()
	if files == nil || !loaded.Equal(files.loaded) {
		files = &serverSettings{loaded: loaded, values: settings{}}
		rows, _ := conn.Query(ctx, fileSettingsSQL, knownSettings)
		if err := files.values.add(rows); err != nil {
			return err
		}
		g.files.Store(files)
	}
	maps.Copy(values, files.values)
	var ofDatabase *string
	if installed {
		if err := conn.QueryRow(ctx, "SELECT (SELECT guard_before FROM mtm.node)").Scan(&ofDatabase); err != nil {
			return err
		}
	}
	rows, _ := conn.Query(ctx, roleSettingsSQL, knownSettings, user, installed, ofDatabase)
	return values.add(rows)
}

// add stores each row's name and value in v. A later row overrides an earlier one.
func (v settings) add(rows pgx.Rows) error {
	var name, value string
	_, err := pgx.ForEachRow(rows, []any{&name, &value}, func() error {
		v[setting(name)] = value
		return nil
	})
	return err
}

// settings returns the settings in the startup packet. The packet's parameters override the -c and -- switches in its parameter options.
func (st *startup) settings() settings {
	values := settings{}
	words := splitOptions(st.get("options"))
	for i, word := range words {
		switch {
		case strings.HasPrefix(word, "--"), strings.HasPrefix(word, "-c"):
			word = word[2:]
		case i == 0 || words[i-1] != "-c":
			continue
		}
		if name, value, ok := strings.Cut(word, "="); ok {
			values[setting(pgname.Fold(strings.ReplaceAll(name, "-", "_")))] = value
		}
	}
	for _, p := range st.params {
		values[setting(pgname.Fold(p[0]))] = p[1]
	}
	return values
}

// splitOptions splits the startup parameter "options" into words, at white space that is not escaped by a backslash.
func splitOptions(options string) (words []string) {
	var word []byte
	escaped := false
	for _, b := range []byte(options) {
		switch {
		case escaped:
			word, escaped = append(word, b), false
		case b == '\\':
			escaped = true
		case !strings.ContainsRune(" \t\n\v\f\r", rune(b)):
			word = append(word, b)
		case len(word) > 0:
			words, word = append(words, string(word)), nil
		}
	}
	if len(word) > 0 {
		words = append(words, string(word))
	}
	return words
}

// Defaults holds what the gateway must know of the settings with which a session starts.
type Defaults struct {
	ReadOnly     bool // default_transaction_read_only is on
	Serializable bool // default_transaction_isolation is serializable
	ChecksClient bool // client_connection_check_interval is not 0
	TracksGIDs   bool // pg_stat_statements would keep an entry for each PREPARE TRANSACTION
	// Virtual is set if the gateway must call mtm.allow_changes before writes. Without the call, PostgreSQL 18
	// refuses UPDATE and DELETE of a published table that has a virtual generated column and no key.
	Virtual bool
	Turns   string // the value of mtm.turns
	Deals   bool   // all nodes took deals of sequences at the login
}

// applyDefaults sets a.Defaults from the session's initial settings, and returns the startup packet for PostgreSQL.
func (a *Login) applyDefaults(st *startup) []byte {
	interval := a.values[settingClientCheck]
	a.Defaults = Defaults{
		ReadOnly: plan.MeansOn(a.values[settingReadOnly]), Serializable: pgname.SameFolded(a.values[settingIsolation], "serializable"),
		ChecksClient: interval != "" && interval != "0", TracksGIDs: a.values[settingTracksGIDs] == "true", Virtual: a.values[settingVirtual] == "true",
		Turns: a.values[settingTurns], Deals: a.values[settingHeads] == seqhead.Bounded,
	}
	if a.who.User == ownSchema {
		path, set := a.values[settingSearchPath]
		if !set {
			path = BuiltinSearchPath
		}
		// For a role named mtm, "$user" is mtm's own schema, whose tables would hide the user's, so it moves to the end of search_path. The value
		// goes into the startup packet, to which RESET and DISCARD ALL return. If the packet has a parameter twice, the later one wins.
		st.params = append(st.params, [2]string{string(settingSearchPath), userLast(path)})
	}
	return st.guarded()
}
