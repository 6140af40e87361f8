package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// Patch replaces Len bytes of a text, from At on, by Text.
type Patch struct {
	At, Len int
	Text    string
}

// Apply carries out patches that are in the order of their places and do not overlap.
func Apply(text string, patches []Patch) string {
	var b strings.Builder
	done := 0
	for _, p := range patches {
		b.WriteString(text[done:p.At])
		b.WriteString(p.Text)
		done = p.At + p.Len
	}
	b.WriteString(text[done:])
	return b.String()
}

// ownNamespace is true of what is not in schema mtm, whose objects hidden keeps from who reads the catalog.
const ownNamespace = ` OPERATOR(pg_catalog.<>) 'mtm'::pg_catalog.regnamespace)`

// hidden says, for each catalog that has rows of ours, what a client sees instead of it: all columns, in their order, without those
// rows. %s is where system columns go that are asked for.
var hidden = map[string]string{
	"pg_class":      `(SELECT %s* FROM pg_catalog.pg_class WHERE relnamespace` + ownNamespace,
	"pg_proc":       `(SELECT %s* FROM pg_catalog.pg_proc WHERE pronamespace` + ownNamespace,
	"pg_type":       `(SELECT %s* FROM pg_catalog.pg_type WHERE typnamespace` + ownNamespace,
	"pg_constraint": `(SELECT %s* FROM pg_catalog.pg_constraint WHERE connamespace` + ownNamespace,
	"pg_rewrite": `(SELECT %s* FROM pg_catalog.pg_rewrite WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class c ` +
		`WHERE c.oid OPERATOR(pg_catalog.=) ev_class AND c.relnamespace OPERATOR(pg_catalog.=) 'mtm'::pg_catalog.regnamespace))`,
	"pg_namespace":          `(SELECT %s* FROM pg_catalog.pg_namespace WHERE nspname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_publication_tables": `(SELECT %s* FROM pg_catalog.pg_publication_tables WHERE pubname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_trigger":            `(SELECT %s* FROM pg_catalog.pg_trigger WHERE tgname OPERATOR(pg_catalog.!~) '^[!~]mtm_')`,
	"pg_event_trigger":      `(SELECT %s* FROM pg_catalog.pg_event_trigger WHERE evtname OPERATOR(pg_catalog.!~) '^[!~]mtm_')`,
	// FOR ALL TABLES is stored as a list of schemas (schema's publications.sql).
	"pg_publication": `(SELECT %su.* FROM pg_catalog.pg_publication p, pg_catalog.jsonb_populate_record(p, pg_catalog.jsonb_build_object(` +
		`'puballtables', p.puballtables OR ` + allTables + `)) u WHERE p.pubname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_publication_namespace": `(SELECT %s* FROM pg_catalog.pg_publication_namespace WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_publication p ` +
		`WHERE p.oid OPERATOR(pg_catalog.=) pnpubid AND ` + allTables + `))`,
	// The database's default_transaction_read_only shows as the user set it (schema's readonly.sql).
	"pg_db_role_setting": `(SELECT %ssetdatabase, setrole, u.setconfig FROM pg_catalog.pg_db_role_setting s, ` +
		`mtm.user_settings(setdatabase, setrole, s.setconfig) u (setconfig) WHERE u.setconfig IS NOT NULL)`,
	// What users prepared shows by their names, oldest first: mtm's own transactions come and go, and shuffle PostgreSQL's list.
	"pg_prepared_xacts": `(SELECT %s* FROM (SELECT x.transaction, COALESCE(p.name, x.gid) AS gid, COALESCE(p.prepared, x.prepared) AS prepared, ` +
		`COALESCE(p.owner, x.owner) AS owner, x.database FROM pg_catalog.pg_prepared_xacts x LEFT JOIN mtm.prepared p ` +
		`ON p.gid OPERATOR(pg_catalog.=) x.gid) x WHERE gid OPERATOR(pg_catalog.!~~) 'mtm-%%' ORDER BY prepared)`,
	"pg_replication_slots": `(SELECT %s* FROM pg_catalog.pg_replication_slots ` +
		`WHERE slot_name OPERATOR(pg_catalog.!~) '^mtm(_|$)')`,
	activityView:          `(SELECT %s* FROM pg_catalog.pg_stat_activity WHERE ` + NotOwnSession + `)`,
	"pg_stat_replication": `(SELECT %s* FROM pg_catalog.pg_stat_replication WHERE ` + NotOwnSession + `)`,
	// The daemon of this database lives while it holds this lock (schema's status.sql).
	"pg_locks":     `(SELECT %s* FROM pg_catalog.pg_locks WHERE classid OPERATOR(pg_catalog.<>) 1836346733 OR classid IS NULL)`,
	"pg_tables":    `(SELECT %s* FROM pg_catalog.pg_tables WHERE schemaname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_views":     `(SELECT %s* FROM pg_catalog.pg_views WHERE schemaname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_indexes":   `(SELECT %s* FROM pg_catalog.pg_indexes WHERE schemaname OPERATOR(pg_catalog.<>) 'mtm')`,
	"pg_sequence":  "(SELECT %s" + sequenceMask.over("pg_catalog.pg_sequence") + ")",
	"pg_sequences": "(SELECT %s" + sequencesMask.over("pg_catalog.pg_sequences") + ")",
}

// allTables is true of a publication p that was made FOR ALL TABLES, and is stored otherwise.
const allTables = `EXISTS (SELECT FROM mtm.all_tables WHERE p.pubname OPERATOR(pg_catalog.=) ANY (publications))`

// systemColumns are those that a client may ask a catalog for.
var systemColumns = []string{"tableoid", "xmin"}

// rareColumns are given too, unless a star would show them.
var rareColumns = []string{"xmax", "cmin", "cmax", "ctid"}

// views are those of hidden that have no system columns.
var views = map[string]bool{
	"pg_publication_tables": true, "pg_prepared_xacts": true, "pg_replication_slots": true, "pg_locks": true, "pg_tables": true,
	"pg_views": true, "pg_indexes": true, "pg_sequences": true, activityView: true, "pg_stat_replication": true,
}

// hiddenIdentity is hidden["pg_class"] for who asks for the replica identity: that FULL is our doing does not show. The columns
// are those of PostgreSQL 15; none was taken away since. The one that 18 added is there for who names it, as pg_dump does.
const hiddenIdentity = `(SELECT %soid, relname, relnamespace, reltype, reloftype, relowner, relam, relfilenode, reltablespace, ` +
	`relpages, reltuples, relallvisible, reltoastrelid, relhasindex, relisshared, relpersistence, relkind, relnatts, relchecks, ` +
	`relhasrules, relhastriggers, relhassubclass, relrowsecurity, relforcerowsecurity, relispopulated, ` +
	`CASE WHEN relreplident OPERATOR(pg_catalog.=) 'f' AND EXISTS (SELECT FROM mtm.full_identity f ` +
	`WHERE f.relid OPERATOR(pg_catalog.=) pg_class.oid) THEN 'd' ELSE relreplident END AS relreplident, ` +
	`relispartition, relrewrite, relfrozenxid, relminmxid, relacl, reloptions, relpartbound ` +
	`FROM pg_catalog.pg_class WHERE relnamespace` + ownNamespace

// hiding says how much of mtm is hidden from a statement. Each level includes those before it.
type hiding uint8

const (
	hideDefinitions hiding = iota // the node's own parameters of sequences
	hideSessions                  // our rows in pg_stat_activity
	hideInformation               // our rows in information_schema
	hideCatalogs                  // our rows in pg_catalog
)

// covers reports whether the catalog of that name is replaced at this level.
func (h hiding) covers(name string) bool {
	return name == "pg_sequence" || name == "pg_sequences" || h >= hideSessions && name == activityView || h == hideCatalogs && hidden[name] != ""
}

// hide finds the catalogs that a statement reads in which something of ours would show. Our rows are hidden only from a query, and who names mtm
// asks for them. In a query with GROUP BY only those of information_schema are hidden: it may rest on the primary key of a catalog.
// Our sessions are hidden from every statement that ends sessions.
func hide(w words, s *Statement) {
	reads := s.Kind == Read && w.At(0) != t.Token_EXPLAIN || s.Kind == Write || s.Kind == Session && w.At(0) == t.Token_PREPARE
	if !reads || s.Has(OwnSchema) || !w.namesCatalog() {
		return
	}
	if top, nested := w.lockingLevels(); top || len(nested) > 0 { // a mask has no rows to lock
		return
	}
	level, ends, asks := hideCatalogs, w.terminations(), slices.ContainsFunc(w.allWords(0), isOurs)
	switch {
	case asks && ends == nil:
		level = hideDefinitions
	case asks || s.Kind != Read:
		level = hideSessions
	case w.Has(t.Token_GROUP_P, t.Token_GROUPING):
		level = hideInformation
	}
	s.Hide = slices.Concat(catalogsRead(w, level), w.maskParameters(), ends)
	slices.SortFunc(s.Hide, func(a, b Patch) int { return a.At - b.At })
}

// namesCatalog reports whether w has a name that may be replaced.
func (w words) namesCatalog() bool {
	for i := range w.Tokens {
		switch name := w.nameAt(i); name {
		case "":
		case "information_schema", "repack", "columns", "sequences", parametersFunction:
			return true
		default:
			if hidden[name] != "" {
				return true
			}
		}
	}
	return false
}

// setval has the statement's own calls of setval() run as mtm.setval(), which keeps a sequence in its node's class. Other calls are found
// by their effect, at the commit.
func setval(w words, s *Statement) {
	if len(w.Tokens) == 0 || s.Kind == DDL || w.At(0) == t.Token_EXPLAIN && s.Kind == Read {
		return
	}
	calls := w.redirect("setval")
	if calls != nil && s.Kind == Read {
		s.Kind = Write
	}
	s.Hide = append(s.Hide, calls...)
	slices.SortFunc(s.Hide, func(a, b Patch) int { return a.At - b.At })
}

// callsAt is false if the name at i, which a parenthesis follows, is plainly that of a table, alias, statement or procedure.
func (w words) callsAt(i int) bool {
	switch w.At(i - 1) {
	case t.Token_INTO, t.Token_COPY, t.Token_AS, t.Token_WITH, t.Token_RECURSIVE, t.Token_PREPARE, t.Token_EXECUTE, t.Token_CALL,
		t.Token_ANALYZE, t.Token_IDENT, ')':
		return false
	}
	return true
}

const ownSetval = "mtm.setval"

// AssumesSetval reports whether p takes a setval without a schema for PostgreSQL's.
func (p Patch) AssumesSetval() bool { return p.Text == ownSetval && p.Len <= len(`"setval"`) }

// isOurs reports whether a word of a name or a constant is one of mtm's.
func isOurs(word string) bool { return strings.HasPrefix(strings.TrimLeft(word, "_"), "mtm") }

// nameAt is the name that token i is, however it is spelled; else empty.
func (w words) nameAt(i int) (name string) {
	if w.isName(i) {
		name, _ = w.value(i)
	}
	return name
}

// shadowed are the names that the query gives to queries of its own, by WITH.
func (w words) shadowed() map[string]bool {
	names := map[string]bool{}
	for i := range w.Tokens {
		if w.Among(i-1, t.Token_WITH, t.Token_RECURSIVE, ',') && w.nameAt(i) != "" &&
			(w.At(i+1) == '(' || w.At(i+1) == t.Token_AS && w.Among(i+2, '(', t.Token_NOT, t.Token_MATERIALIZED)) {
			names[w.nameAt(i)] = true
		}
	}
	return names
}

// catalogsRead makes the patches: of names that stand where FROM expects a table, and of columns with table and schema before them, for what is read
// there then has no schema.
func catalogsRead(w words, level hiding) (patches []Patch) {
	class, shadowed := hidden["pg_class"], w.shadowed()
	if w.mentions("relreplident") {
		class = hiddenIdentity
		if w.mentions("relallfrozen") {
			class = strings.Replace(class, "relallvisible, ", "relallvisible, relallfrozen, ", 1)
		}
	}
	system := slices.Clone(systemColumns)
	if !w.Has('*') {
		system = append(system, rareColumns...)
	}
	system = slices.DeleteFunc(system, func(column string) bool { return !w.mentions(column) })
	var from []bool // per depth of parentheses: in a FROM list
	from = append(from, false)
	table := false // a table may come
	for i := 0; i < len(w.Tokens); i++ {
		top := len(from) - 1
		switch w.At(i) {
		case '(':
			from = append(from, table)
			continue
		case ')':
			if top > 0 {
				from = from[:top]
			}
		case t.Token_FROM:
			from[top] = w.At(i-1) != t.Token_DISTINCT
			table = from[top] && w.At(i-1) != t.Token_DELETE_P
			continue
		case t.Token_JOIN, t.Token_TABLE:
			table = w.At(i) == t.Token_JOIN || w.At(i-1) != t.Token_TRUNCATE
			continue
		case t.Token_USING: // of DELETE or MERGE, unless the columns of a join follow
			table = w.At(i+1) != '('
			continue
		case ',':
			table = from[top]
			continue
		case t.Token_ONLY, t.Token_LATERAL_P:
			continue
		case t.Token_SELECT, t.Token_WHERE, t.Token_ORDER, t.Token_LIMIT, t.Token_HAVING, t.Token_UNION, t.Token_INTERSECT,
			t.Token_EXCEPT, t.Token_WINDOW, t.Token_OFFSET, t.Token_FETCH:
			from[top] = false
		case t.Token_GROUP_P, t.Token_RETURNING, t.Token_SET:
			from[top] = from[top] && w.keyword(i) == t.Token_IDENT
		case t.Token_COLUMNS, t.Token_SEQUENCES:
			if name := w.nameAt(i); table && !shadowed[name] && !w.Among(i+1, '.', '(') && w.namesMasked(informationMasks[name]) {
				patches = append(patches, w.subquery(i, i, informationQuery(name, name, level), name))
			}
		case t.Token_IDENT, t.Token_UIDENT:
			first := i
			if w.At(i+1) == '.' && w.At(i+3) == '.' && (table || w.At(i+5) == '.' && w.nameAt(i) != "pg_catalog") { // the name of the database
				i += 2
			}
			name, view := w.informationView(i, level)
			catalog := w.nameAt(i) == "pg_catalog" && w.At(i+1) == '.'
			switch {
			case w.At(i+3) == '.' && (view != "" || catalog && level.covers(w.nameAt(i+2))):
				patches = append(patches, Patch{At: w.Tokens[first].Start, Len: w.Tokens[i+2].Start - w.Tokens[first].Start})
				i += 2
			case table && view != "":
				patches = append(patches, w.subquery(first, i+2, view, name))
				i += 2
			case table && !shadowed[w.nameAt(i)]:
				if catalog {
					i += 2
				}
				if p, ok := w.hiddenAt(first, i, system, class); ok && level.covers(w.nameAt(i)) {
					patches = append(patches, p)
					if w.nameAt(i) == "pg_sequence" {
						patches = append(patches, w.regroup(i, system)...)
					}
				}
			}
		}
		table = false
	}
	return patches
}

// hiddenAt is the patch for the table whose name is tokens first to last, if it is one of hidden. class stands for pg_class.
func (w words) hiddenAt(first, last int, system []string, class string) (p Patch, ok bool) {
	name := w.nameAt(last)
	sub, ok := hidden[name]
	if !ok || w.At(last+1) == '.' || w.At(last+1) == '(' {
		return p, false
	}
	if name == "pg_class" {
		sub = class
	} else if name == activityView && w.terminations() != nil {
		sub = clusterActivity
	}
	columns, of := "", ""
	if name == "pg_sequence" {
		of = "v."
	}
	if !views[name] {
		for _, column := range system {
			columns += of + column + ", "
		}
	}
	return w.subquery(first, last, strings.ReplaceAll(strings.Replace(sub, "%s", columns, 1), "%%", "%"), name), true
}

// subquery puts sub in the place of the table whose name is tokens first to last, and ends with name.
func (w words) subquery(first, last int, sub, name string) Patch {
	if w.At(first-2) == t.Token_ONLY && w.At(first-1) == '(' && w.At(last+1) == ')' {
		first, last = first-1, last+1
	}
	if next := last + 1; w.At(next) != t.Token_AS && !(next < len(w.Tokens) && w.Tokens[next].Alias) {
		sub += " AS " + name
	}
	if last+1 < len(w.Tokens) && w.Tokens[last+1].Start == w.Tokens[last].End && w.isName(last+1) { // behind a closing quote
		sub += " "
	}
	if w.At(first-1) == t.Token_ONLY {
		first--
	}
	if w.At(first-1) == t.Token_TABLE {
		first, sub = first-1, "SELECT * FROM "+sub
	}
	at := w.Tokens[first].Start
	return Patch{At: at, Len: w.Tokens[last].End - at, Text: sub}
}

// mentions reports whether some token is this word, which is in lower case.
func (w words) mentions(word string) bool {
	for i := range w.Tokens {
		if w.nameAt(i) == word {
			return true
		}
	}
	return false
}
