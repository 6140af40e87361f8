package executor

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/payload"
	"mtm/logrep/pgoutput"
)

// This file gives the functions of indexes, generated columns and partition keys the settings that they had at the origin, which a trigger
// has told (sql/schema/derive.sql). Statements on such a table run in a call of mtm.run_all that begins by setting them.
//
// Values still travel in the workers' fixed notation. Only lateSettings change how that is read, so the trigger sets those, after the
// statement has read its values. Where a statement compares a value's text, mtm.text_of writes it.

// lateSettings are in the order in which mtm.tell_settings takes them; fixedLate sets a worker's own values again.
var lateSettings = []string{"array_nulls", "xmloption", "lc_monetary"}

const fixedLate = "SET LOCAL array_nulls = on; SET LOCAL xmloption = content; SET LOCAL lc_monetary = 'C'"

// searchConfig is set by the worker itself: that takes rights on its schema, which a role needs only if its functions use it.
const searchConfig = "default_text_search_config"

// setConfigSQL sets it, unless it has been dropped: then no function can have used it.
const setConfigSQL = `SELECT set_config('` + searchConfig + `', $1, true) FROM pg_ts_config JOIN pg_namespace n ON n.oid = cfgnamespace
  WHERE (SELECT parse_ident($1)::name[]) IN (ARRAY[nspname, cfgname], ARRAY[cfgname]) LIMIT 1`

// maxPaths bounds derivation.paths.
const maxPaths = 64

// writer is the session that wrote rows at their origin.
type writer struct {
	message  string             // that told of it
	settings map[string]*string // by name in lower case; nil: the session did not have it
	login    string
	role     string
	starts   []string // of names that the words of a row may complete
	building bool     // an index is built concurrently, so the facts of a table may not show yet that it derives
}

// derivation is what a session knows of the settings for one table, while its facts hold.
type derivation struct {
	state  *catalog.State         // of those facts
	writer *writer                // for which the table's actor was chosen
	usual  *writer                // see usualSQL
	paths  map[[2]string]pathRule // by search_path and login
}

// pathRule says under which part of a search_path a table's functions may run, and who controls the table then.
type pathRule struct {
	Path   string         `json:"path"` // empty: none
	Rights catalog.Rights `json:"rights"`
}

// derivesSQL is catalog.TableFacts.Derives of table r. A materialized view has no trigger. Schema mtm may not be upgraded yet.
const derivesSQL = `EXISTS (SELECT FROM pg_catalog.pg_proc p WHERE p.oid = pg_catalog.to_regproc('mtm.tell_settings')
    AND (EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = r.oid AND tgfoid = p.oid)
      OR EXISTS (SELECT FROM pg_catalog.pg_rewrite JOIN pg_catalog.pg_index ON indrelid = ev_class
        WHERE ev_class = r.oid AND ev_type = '1' AND (indexprs IS NOT NULL OR indpred IS NOT NULL))))`

// rechecksSQL is catalog.TableFacts.Rechecks of table r.
const rechecksSQL = `(SELECT pg_catalog.string_agg(pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname), ', ')
    FROM pg_catalog.pg_constraint WHERE conrelid = r.oid AND contype = 'x' AND condeferrable)`

// usualSQL describes a new session of the owner of table $1. That stands in for a writer who is not known: in a repair, or of an older release.
const usualSQL = `WITH files AS MATERIALIZED (TABLE pg_file_settings), server AS MATERIALIZED (TABLE pg_settings)
  SELECT jsonb_build_object('login', pg_get_userbyid(c.relowner)) || COALESCE((SELECT jsonb_strip_nulls(jsonb_object_agg(n, COALESCE(
      (SELECT substr(s, length(n) + 2) FROM pg_db_role_setting, unnest(setconfig) s WHERE starts_with(lower(s COLLATE "C"), n || '=')
        AND setrole IN (0, c.relowner) AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
      (SELECT setting FROM files WHERE lower(name COLLATE "C") = n AND error IS NULL ORDER BY seqno DESC LIMIT 1),
      (SELECT CASE source WHEN 'command line' THEN reset_val ELSE boot_val END FROM server WHERE lower(name COLLATE "C") = n))))
    FROM unnest(mtm.derived_with(c.oid)) n), '{}')
  FROM pg_class c WHERE c.oid = $1::regclass`

// pathRuleSQL is the pathRule of table $1, which role $2 controls, for the path of schemas $3 that login $4 chose. A schema must give
// nobody that role's rights: either the login has them, or all have them who can put code there.
// If one is left out, and $5, the usual path of role $6 follows the rest.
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

// UnsetError says that transaction GID must be the first of a new session: its origin did not have a setting, and PostgreSQL cannot forget
// one. It comes in a BrokenError.
type UnsetError struct {
	GID     mtm.GID
	Setting string
}

func (e *UnsetError) Error() string {
	return fmt.Sprintf("reconnecting to apply rows of a session that did not have the setting %q", e.Setting)
}

func parseWriter(message []byte) (*writer, error) {
	w := &writer{message: string(message)}
	if err := json.Unmarshal(message, &w.settings); err != nil {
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

var pathEntry = regexp.MustCompile(`"(?:[^"]|"")*"|[^,\s]+`)

// schemas are those of w's search_path that mean the same in a worker.
func (w *writer) schemas() (names []string) {
	for _, name := range pathEntry.FindAllString(w.get("search_path"), -1) {
		if len(name) > 1 && name[0] == '"' {
			name = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
		} else {
			name = strings.ToLower(name)
		}
		if name == "$user" {
			name = cmp.Or(w.role, w.login)
		}
		if name != "" && name != "mtm" && !strings.HasPrefix(name, "pg_temp") {
			names = append(names, name)
		}
	}
	return names
}

// enter is the statement that takes on w's settings, and path unless that is empty. late: the trigger will change some.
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

// followWriter takes the frame that tells who wrote the waiting row and the next ones, or what was generated.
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

// checkCompleted gives up a session that has a setting which row may name, and which its writer did not have.
func (t *applyTxn) checkCompleted(row []byte) error {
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

// leave notes that the session gets a setting.
func (s *Session) leave(name string) {
	if strings.Contains(name, ".") && !slices.Contains(s.leftovers, name) {
		s.leftovers = append(s.leftovers, name)
	}
}

// checkLeftovers gives up a session that has other settings of applications than those with which DDL is to be replayed.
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

// usualWriter is the result of usualSQL for rel.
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

// learnSettings gives rel's actor the settings of w, or the usual ones for nil, if rel needs any.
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
	case usual && rel.as.path: // the call takes that path itself
		path = ""
	case path != "" && (rule.Rights.Role == rel.facts.Rights.Role || rel.as.path): // another role may lack privileges: only if needed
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

// pathOf is the rule of w's search_path for rel.
func (t *applyTxn) pathOf(rel *applyRel, w *writer) (pathRule, error) {
	schemas := w.schemas()
	if len(schemas) == 0 {
		return pathRule{}, nil
	}
	if rel.aliases != nil { // their values name PostgreSQL's own objects without a schema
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
	if err := json.Unmarshal([]byte(strings.Join(rows, "")), &rule); err != nil {
		return rule, fmt.Errorf("rights on %s: %w", rel.name, err)
	}
	if d.paths == nil || len(d.paths) >= maxPaths {
		d.paths = map[[2]string]pathRule{}
	}
	d.paths[[2]string{list, w.login}] = rule
	return rule, nil
}

// learnDDLSettings is learnSettings for rows that the last DDL statement has sent, with more settings than its own.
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
			if name = strings.ToLower(name); w.settings[name] != nil {
				w.settings[name] = &value
			}
		}
	}
	maps.Copy(w.settings, more)
	return t.learnActorFor(rel, w)
}

// recheck runs the deferred checks that compute index entries again, under the settings of their table's last rows.
func (t *applyTxn) recheck() error {
	for _, rel := range t.rechecks {
		if err := t.sendRow(&applyStmt{sql: "SET CONSTRAINTS " + rel.facts.Rechecks + " IMMEDIATE"}, nil, sentStmt{rel: rel}); err != nil {
			return err
		}
	}
	t.rechecks = nil
	return nil
}
