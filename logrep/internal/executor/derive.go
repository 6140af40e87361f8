package executor

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/text/anybytes"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// This file runs the functions of indexes, generated columns and partition keys under the session settings, such as TimeZone, of the client that
// wrote the rows on another node. A hidden trigger on each such table records them there (sql/schema/derive.sql). Here, statements on the table run
// in a call of the SQL function mtm.run_all that first applies those settings.
//
// Values are still replicated as text in one fixed format. Only array_nulls, xmloption and lc_monetary (lateSettings) change how that format is
// parsed, so the same trigger sets those here after the statement has parsed its values. Where a statement compares a value's text, mtm.text_of
// prints it in the fixed format.

// lateSettings are the remote client's settings that index functions may need, but that would make replicated values parse wrongly. So they take
// effect only after a row is parsed. mtm.tell_settings expects this order. fixedLate restores the worker's own values.
var lateSettings = []string{"array_nulls", "xmloption", "lc_monetary"}

const fixedLate = "SET LOCAL array_nulls = on; SET LOCAL xmloption = content; SET LOCAL lc_monetary = 'C'"

// searchConfig names the one setting of the remote client that the worker applies as a superuser, before it switches to the role that
// writes the table, usually its owner. Setting it needs rights on the text search configuration's schema, which that role may lack if its
// functions do not use the configuration.
const searchConfig = "default_text_search_config"

// setConfigSQL sets default_text_search_config to $1, unless that configuration has been dropped, in which case no function can have used it.
const setConfigSQL = `SELECT set_config('` + searchConfig + `', $1, true) FROM pg_ts_config JOIN pg_namespace n ON n.oid = cfgnamespace
  WHERE (SELECT parse_ident($1)::name[]) IN (ARRAY[nspname, cfgname], ARRAY[cfgname]) LIMIT 1`

// maxPaths limits how many remote clients' search_paths a table caches as vetted for its index functions. A full cache is cleared.
const maxPaths = 64

// writer describes the client session that wrote rows on their origin: its settings, login and role.
type writer struct {
	message string // message is the JSON in which the remote session's settings arrived. It is kept to detect a repetition.
	// settings has the remote client's settings that index functions may read, by lower-case name. A nil value means undefined.
	settings map[string]*string
	login    string
	role     string
	// starts has prefixes, such as "app.", from which index or generation functions build setting names, as in current_setting('app.' || col). If an
	// earlier transaction defined such a setting in the worker's session, a new session may be needed (see checkDynamicSettings).
	starts []string
	// building is set if the rows were written during a concurrent index build. They are then applied under their client's settings, such as
	// TimeZone, not the worker's, because the new index may depend on those although the cached table definition does not show it yet.
	building bool
}

// derivation caches what is needed to compute one table's index expressions and generated columns under the settings of the client that wrote the
// rows. It is valid as long as the table's cached definition is.
type derivation struct {
	// state is the node's cache of table definitions when this struct was filled. DDL replaces that cache, so another pointer means stale data.
	state *nodestate.State
	// writer is the remote client whose rows were last applied to this table. The role and settings with which the worker writes the table were
	// chosen for that client, and must be chosen again for another one.
	writer *writer
	// usual has the default settings of the table's owner, or is nil until they are read. Index entries and generated columns are computed under them
	// if the settings of the client that wrote the rows are unknown.
	usual *writer
	// paths caches the search_path and role with which this table's index and generation functions run, by the remote client's search_path and login.
	// The functions must resolve unqualified names as they did for that client.
	paths map[[2]string]pathRule
}

// pathRule is the search_path and role with which a table's index and generation functions run for a remote client's rows. The path is the client's,
// without schemas in which other roles could create a function that would run with the rights of the table's owner.
type pathRule struct {
	// Path is the client's search_path, without the schemas in which another role could plant a function that would then run with the rights of the
	// role that writes the table, usually its owner. It may be empty.
	Path   string           `json:"path"`
	Rights nodestate.Rights `json:"rights"`
}

// derivesSQL selects whether table r has an index, generated column or partition key that may depend on session settings
// (nodestate.TableFacts.Derives). mtm gives each such table a hidden trigger that calls mtm.tell_settings, so the query looks for that. A materialized
// view cannot have triggers, so any expression or partial index on it counts. The query also works before schema mtm is upgraded.
const derivesSQL = `EXISTS (SELECT FROM pg_catalog.pg_proc p WHERE p.oid = pg_catalog.to_regproc('mtm.tell_settings')
    AND (EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = r.oid AND tgfoid = p.oid)
      OR EXISTS (SELECT FROM pg_catalog.pg_rewrite JOIN pg_catalog.pg_index ON indrelid = ev_class
        WHERE ev_class = r.oid AND ev_type = '1' AND (indexprs IS NOT NULL OR indpred IS NOT NULL))))`

// rechecksSQL selects table r's deferrable exclusion constraints, which must be checked under the settings of the client that wrote the rows.
const rechecksSQL = `(SELECT pg_catalog.string_agg(pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname), ', ')
    FROM pg_catalog.pg_constraint WHERE conrelid = r.oid AND contype = 'x' AND condeferrable)`

// usualSQL selects the settings with which a new session of the owner of table $1 begins. Index entries and generated columns are computed
// under them if the settings of the client that wrote the rows are unknown: when a table is repaired with rows from another node, or the
// client's node runs an older release.
const usualSQL = `WITH files AS MATERIALIZED (TABLE pg_file_settings), server AS MATERIALIZED (TABLE pg_settings)
  SELECT jsonb_build_object('login', pg_get_userbyid(c.relowner)) || COALESCE((SELECT jsonb_strip_nulls(jsonb_object_agg(n, COALESCE(
      (SELECT substr(s, length(n) + 2) FROM pg_db_role_setting, unnest(setconfig) s WHERE starts_with(lower(s COLLATE "C"), n || '=')
        AND setrole IN (0, c.relowner) AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
      (SELECT setting FROM files WHERE lower(name COLLATE "C") = n AND error IS NULL ORDER BY seqno DESC LIMIT 1),
      (SELECT CASE source WHEN 'command line' THEN reset_val ELSE boot_val END FROM server WHERE lower(name COLLATE "C") = n))))
    FROM unnest(mtm.derived_with(c.oid)) n), '{}')
  FROM pg_class c WHERE c.oid = $1::regclass`

// pathRuleSQL selects the search_path and role for the index functions of table $1, given rows that login $4 wrote under search_path $3. $2 is the
// role that controls the table, usually its owner. A schema stays in the path only if the login, or everybody who can create code in it, has $2's
// rights anyway. If one is left out and $5 is true, the default path of $6, the role that writes the rows here, is appended.
const pathRuleSQL = `SELECT json_build_object('rights', mtm.rights_on(c.oid, path), 'path', path)
  FROM pg_class c, COALESCE(NULLIF($2::oid, 0), c.relowner) r (role), LATERAL (
    SELECT concat_ws(', ', string_agg(quote_ident(name), ', ' ORDER BY place),
      CASE WHEN count(*) < cardinality($3::name[]) AND $5::bool THEN nullif(mtm.usual_path($6, $7), '') END) AS path
    FROM unnest($3::name[]) WITH ORDINALITY s (name, place)
    WHERE EXISTS (SELECT FROM pg_authid WHERE rolname = $4 AND pg_has_role(oid, r.role, 'MEMBER'))
      OR NOT EXISTS (SELECT FROM pg_namespace n, pg_authid o WHERE n.nspname = name AND NOT pg_has_role(o.oid, r.role, 'MEMBER')
        AND (o.oid >= 16384 AND (has_schema_privilege(o.oid, n.oid, 'CREATE') OR pg_has_role(o.oid, n.nspowner, 'MEMBER'))
          OR o.oid IN (SELECT proowner FROM pg_proc WHERE pronamespace = n.oid UNION SELECT typowner FROM pg_type WHERE typnamespace = n.oid
            UNION SELECT oprowner FROM pg_operator WHERE oprnamespace = n.oid)))) safe
  WHERE c.oid = $1::regclass`

// UnsetError means that transaction GID must be the first one in a new session. The current session has a custom setting that the origin's session
// lacked, and PostgreSQL cannot undefine a setting. The error is wrapped in a BrokenError.
type UnsetError struct {
	GID     mtm.GID
	Setting string
}

func (e *UnsetError) Error() string {
	return fmt.Sprintf("reconnecting to apply rows of a session that did not have the setting %q", e.Setting)
}

func parseWriter(message []byte) (*writer, error) {
	w := &writer{message: string(message)}
	if err := anybytes.Unmarshal(message, &w.settings); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", payload.ErrPayload, payload.PrefixDerive, err)
	}
	if w.login, w.role = w.get("login"), w.get("role"); w.role == "none" {
		w.role = ""
	}
	_, w.building = w.settings["building"]
	for _, name := range []string{"login", "role", "building"} {
		delete(w.settings, name)
	}
	for name, value := range w.settings {
		if value == nil && (strings.HasSuffix(name, ".") || strings.HasSuffix(name, "_")) {
			w.starts = append(w.starts, name)
		}
	}
	return w, nil
}

func (w *writer) get(name string) string {
	if value := w.settings[name]; value != nil {
		return *value
	}
	return ""
}

// schemas returns the schemas in the search_path of the remote client w, with $user resolved. It omits mtm's own schema and temporary schemas,
// because the session that applies the client's rows on this node would find other objects there than the client did.
func (w *writer) schemas() (names []string) {
	for _, name := range pgname.Names(w.get("search_path")) {
		if name == "$user" {
			name = cmp.Or(w.role, w.login)
		}
		if name != "" && name != "mtm" && !strings.HasPrefix(name, "pg_temp") {
			names = append(names, name)
		}
	}
	return names
}

// enter returns a statement that applies the remote client's settings, so that index functions give the same results here, with path as search_path
// unless it is empty. Settings that affect parsing, such as lc_monetary, are left to a row trigger, which runs once the values are parsed. late is
// true if one of those differs from the worker's own, which must then be restored after each statement.
func (w *writer) enter(path string) (sql string, late bool) {
	deferred := strings.Join([]string{
		cmp.Or(w.get(lateSettings[0]), "on"), cmp.Or(w.get(lateSettings[1]), "content"), cmp.Or(w.get(lateSettings[2]), "C"),
	}, "|")
	set := func(name, value string) string {
		return "pg_catalog.set_config(" + mtm.QuoteLiteral(name) + ", " + string(appendLiteral(nil, []byte(value))) + ", true)"
	}
	calls := []string{set("mtm.late_settings", deferred)}
	if path != "" {
		calls = append(calls, set("search_path", path))
	}
	for _, name := range slices.Sorted(maps.Keys(w.settings)) {
		if value := w.settings[name]; value != nil && name != "search_path" && name != searchConfig && !slices.Contains(lateSettings, name) {
			calls = append(calls, set(name, *value))
		}
	}
	return "SELECT " + strings.Join(calls, ", "), deferred != "on|content|C"
}

// followWriter handles a message from the trigger that mtm puts on tables whose indexes or generated columns may depend on session settings. The
// message has either the preceding row's stored generated values, which are copied, or the client's settings, under which that row and the following
// ones are applied.
func (t *applyTxn) followWriter(f payload.Frame) error {
	m, err := t.parser.Parse(f.Kind, f.Body)
	told, is := m.(*pgoutput.Logical)
	if err != nil || !is {
		return cmp.Or(err, pgoutput.ErrMalformed)
	}
	if bytes.HasPrefix(told.Content, []byte("[")) {
		return t.takeValues(told.Content)
	}
	if t.writer != nil && t.writer.message == string(told.Content) {
		return nil
	}
	w, err := parseWriter(told.Content)
	if rel := t.waiting.rel; err == nil && rel != nil && len(rel.facts.Stored) == 0 { // its settings have preceded it
		err = t.endWaiting()
	}
	if err == nil {
		err = t.endHeld()
	}
	if err != nil {
		return err
	}
	t.writer = w
	for name, value := range w.settings {
		if value != nil || t.job.GID == t.firstJob {
			continue
		}
		left, err := t.rowsAgain("SELECT 1 WHERE pg_catalog.current_setting($1, true) = ''", name)
		if err != nil {
			return err
		}
		if len(left) > 0 {
			return &BrokenError{&UnsetError{t.job.GID, name}}
		}
	}
	return nil
}

// checkDynamicSettings has the transaction retried in a new session if an index or generation function could read a custom setting that the remote
// client lacked, but an earlier transaction defined here, since PostgreSQL cannot undefine one. For a call such as current_setting('app.' || col), it
// assumes that app.x is read if the row's bytes contain x.
func (t *applyTxn) checkDynamicSettings(row []byte) error {
	if t.writer == nil || t.job.GID == t.firstJob {
		return nil
	}
	for _, start := range t.writer.starts {
		for _, name := range t.leftovers {
			if word, is := strings.CutPrefix(name, start); is && t.writer.settings[name] == nil && bytes.Contains(bytes.ToLower(row), []byte(word)) {
				return &BrokenError{&UnsetError{t.job.GID, name}}
			}
		}
	}
	return nil
}

// leave records that the session is about to define the custom setting name. PostgreSQL cannot undefine it, so a later transaction whose client
// lacked it may need a new session.
func (s *Session) leave(name string) {
	if strings.Contains(name, ".") && !slices.Contains(s.leftovers, name) {
		s.leftovers = append(s.leftovers, name)
	}
}

// checkLeftovers has the transaction retried in a new session (UnsetError) if this one has a custom setting that is not among a DDL statement's
// settings: the DDL could read it, and PostgreSQL cannot undefine it. Otherwise it records those settings as defined.
func (t *applyTxn) checkLeftovers(settings map[string]string) error {
	for _, name := range t.leftovers {
		if _, has := settings[name]; !has && t.job.GID != t.firstJob {
			return &BrokenError{&UnsetError{t.job.GID, name}}
		}
	}
	for name := range settings {
		t.leave(name)
	}
	return nil
}

// usualWriter returns the cached default settings of rel's owner, under which index entries are computed if the client's are unknown.
func (t *applyTxn) usualWriter(rel *applyRel) (*writer, error) {
	if rel.derived.usual != nil {
		return rel.derived.usual, nil
	}
	rows, err := t.rowsAgain(usualSQL, rel.name)
	if err == nil {
		rel.derived.usual, err = parseWriter([]byte(strings.Join(rows, "")))
	}
	return rel.derived.usual, err
}

// learnSettings makes statements on rel run under the settings of the origin session w, if rel's indexes or generated columns may depend on
// settings. If w is nil, it uses the defaults of rel's owner.
func (t *applyTxn) learnSettings(rel *applyRel, w *writer) (err error) {
	derives := rel.facts.Derives || w != nil && w.building
	if derives != rel.derives {
		rel.derives, rel.stmts = derives, map[string]*applyStmt{}
	}
	if !derives {
		return nil
	}
	usual := w == nil
	if usual {
		if w, err = t.usualWriter(rel); err != nil {
			return err
		}
	}
	rule, err := t.pathOf(rel, w)
	path := rule.Path
	switch {
	case err != nil:
		return err
	// The rows came without their client's settings, as in a repair, so index functions run under the owner's defaults. Those need no search_path,
	// because mtm.run_all already sets the default one.
	case usual && rel.as.path:
		path = ""
	// Run the index functions under the client's search_path if that needs no other role. If it reaches another role's code, they must run as that
	// role, which may lack privileges, so use it only if they have already failed with an empty path.
	case path != "" && (rule.Rights.Role == rel.facts.Rights.Role || rel.as.path):
		rel.as.Rights = rule.Rights
	default:
		path = ""
	}
	for name, value := range w.settings {
		if value != nil {
			t.leave(name)
		}
	}
	rel.as.Plain, rel.as.config = false, w.get(searchConfig)
	rel.as.enter, rel.as.late = w.enter(path)
	return nil
}

// pathOf returns the search_path and role with which to run the functions of rel's indexes and generated columns for rows of the remote client w. The
// path is the client's, without the schemas in which somebody could plant code to gain that role's rights. The result is cached.
func (t *applyTxn) pathOf(rel *applyRel, w *writer) (pathRule, error) {
	schemas := w.schemas()
	if len(schemas) == 0 {
		return pathRule{}, nil
	}
	// Replicated values of regclass and similar types name built-in objects without a schema. Put pg_catalog first in the search_path, so that a
	// user's object of the same name is not found instead.
	if rel.aliases != nil {
		schemas = slices.Insert(schemas, 0, "pg_catalog")
	}
	list, d := string(textArray(schemas)), &rel.derived
	rule, known := d.paths[[2]string{list, w.login}]
	if known {
		return rule, nil
	}
	rows, err := t.rowsAgain(pathRuleSQL, rel.name, fmt.Sprint(rel.facts.Rights.Role), list, w.login, fmt.Sprint(rel.as.path), fmt.Sprint(rel.as.Role), string(t.serverPath))
	if err != nil {
		return rule, err
	}
	if err := anybytes.Unmarshal([]byte(strings.Join(rows, "")), &rule); err != nil {
		return rule, fmt.Errorf("rights on %s: %w", rel.name, err)
	}
	if d.paths == nil || len(d.paths) >= maxPaths {
		d.paths = map[[2]string]pathRule{}
	}
	d.paths[[2]string{list, w.login}] = rule
	return rule, nil
}

// learnDDLSettings chooses the settings for rel's index functions while this node stores rows that DDL computed on another node, which are copied
// since they might differ here. The owner's defaults are overridden by the DDL session's settings, and then by those sent with the rows (more).
func (t *applyTxn) learnDDLSettings(rel *applyRel, more map[string]*string) error {
	if !rel.facts.Derives {
		return nil
	}
	usual, err := t.usualWriter(rel)
	if err != nil {
		return err
	}
	d := t.replay.last
	w := &writer{settings: maps.Clone(usual.settings), login: d.SessionUser, role: d.Role}
	for _, settings := range []map[string]string{d.Settings, {"search_path": d.SearchPath}} {
		for name, value := range settings {
			if name = pgname.Fold(name); w.settings[name] != nil {
				w.settings[name] = &value
			}
		}
	}
	maps.Copy(w.settings, more)
	return t.learnActorFor(rel, w)
}

// recheck runs the deferred checks of exclusion constraints now. They evaluate index expressions again, which may depend on settings such as
// TimeZone. So they must run under the settings of the client that wrote the table's last rows, not under the worker's own, as they would at PREPARE.
func (t *applyTxn) recheck() error {
	for _, rel := range t.rechecks {
		if err := t.sendRow(&applyStmt{sql: "SET CONSTRAINTS " + rel.facts.Rechecks + " IMMEDIATE"}, nil, sentStmt{rel: rel}); err != nil {
			return err
		}
	}
	t.rechecks = nil
	return nil
}
