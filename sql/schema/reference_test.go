package schema

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testdoc"
)

// A function, view or table is public if a doc comment stands directly before its CREATE. The comment is Markdown, with links
// relative to docs/:
//
//	--- Lists the ...             The first sentence lacks its subject: the page puts the signature or the name before it.
//	---                           An empty line ends a paragraph.
//	--- @pid, @datname The ...    The meaning of result columns, up to the next such line or the paragraph's end.
//	--- @anchor internal          The page leaves these columns out.
//
// Signatures and the columns' types come from the catalogs of an installed schema.
var (
	docComment = regexp.MustCompile(`(?m)((?:^---(?: .*)?\n)+)(?:CREATE (?:OR REPLACE )?(?:FUNCTION|VIEW|TABLE) (?:IF NOT EXISTS )?(mtm\.\w+))?`)
	docLine    = regexp.MustCompile(`(?m)^--- *`)
	docColumns = regexp.MustCompile(`(?m)^@\w+(?:, @\w+)*`)
)

const referencePage = "../../docs/sql-functions.md"

// TestSQLReference fails when docs/sql-functions.md differs from the doc comments, or these from the catalogs.
func TestSQLReference(t *testing.T) {
	conn, regions := newNode(t, 1), testdoc.Regions{}
	for name, comment := range docComments(t) {
		regions[name] = readPublicObject(t, conn, name).markdown(t, comment)
	}
	// grants.sql also opens internal routines to every role, so that privilege does not show that a function is public.
	for _, name := range query(t, conn, `SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'mtm'::regnamespace AND relkind = 'v'
		UNION SELECT 'mtm.' || proname FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace
			AND has_function_privilege('mtm_admin', oid, 'EXECUTE') AND NOT has_function_privilege('public', oid, 'EXECUTE')`) {
		if regions[name] == "" {
			t.Errorf("%s needs a doc comment, like every view and every function of mtm_admin", name)
		}
	}
	testdoc.Check(t, referencePage, regions)

	page, err := os.ReadFile(referencePage)
	require.NoError(t, err)
	index, _, _ := strings.Cut(string(page), "\n## ")
	for name := range regions {
		require.Regexp(t, "`"+name+`(\(\))?`+"`", index, "add it to the table at the top of %s", referencePage)
	}
}

// docComments maps the name of each public object to its comment.
func docComments(t *testing.T) map[string]string {
	files, err := filepath.Glob("*.sql")
	require.NoError(t, err)
	all := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range docComment.FindAllStringSubmatch(string(text), -1) {
			comment, name := match[1], match[2]
			require.NotEmpty(t, name, "%s: no CREATE follows this doc comment:\n%s", file, comment)
			require.Empty(t, all[name], "%s: %s has two doc comments", file, name)
			all[name] = docLine.ReplaceAllString(comment, "")
		}
	}
	return all
}

// publicObject is what the catalogs say of a relation, or of the functions of one name.
type publicObject struct {
	name, subject  string
	forAll         bool // every role may read or call it
	columns, types []string
}

func readPublicObject(t *testing.T, conn *pgx.Conn, name string) publicObject {
	o := publicObject{name: name}
	// chr(96) is Markdown's backtick.
	err := conn.QueryRow(testContext(t), `
		SELECT format('The %s %3$s%2$s%3$s', CASE relkind WHEN 'v' THEN 'view' ELSE 'table' END, $1::text, chr(96)), has_table_privilege('public', c.oid, 'SELECT'),
			array_agg(attname::text ORDER BY attnum), array_agg(format_type(atttypid, NULL) ORDER BY attnum)
		FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped WHERE c.oid = to_regclass($1) GROUP BY c.oid
		UNION ALL
		SELECT string_agg(chr(96) || format('%s(%s)%s', $1, regexp_replace(pg_get_function_arguments(p.oid), '(^|, )OUT [^,]*', '', 'g'),
				CASE WHEN result.columns IS NULL THEN ' → ' || pg_get_function_result(p.oid) END) || chr(96), ' or ' ORDER BY pronargs),
			bool_and(has_function_privilege('public', p.oid, 'EXECUTE')), max(result.columns), max(result.types)
		FROM pg_proc p, LATERAL (SELECT array_agg(name ORDER BY n), array_agg(format_type(type, NULL) ORDER BY n)
			FROM unnest(proargnames, proallargtypes, proargmodes) WITH ORDINALITY a (name, type, mode, n) WHERE mode IN ('o', 'b', 't')) result (columns, types)
		WHERE pronamespace = 'mtm'::regnamespace AND 'mtm.' || proname = $1 GROUP BY proname`,
		name).Scan(&o.subject, &o.forAll, &o.columns, &o.types)
	require.NoError(t, err, name)
	return o
}

func (o publicObject) markdown(t *testing.T, comment string) string {
	if !o.forAll {
		require.Regexp(t, `(?i)superuser`, comment, "not every role may use %s: its comment must say who may", o.name)
	}
	var blocks, described []string
	for paragraph := range strings.SplitSeq(strings.TrimSpace(comment), "\n\n") {
		switch paragraph[0] {
		case '@':
			table, columns := o.columnTable(t, paragraph)
			blocks, described = append(blocks, table), append(described, columns...)
		case '|':
			blocks = append(blocks, paragraph)
		default:
			blocks = append(blocks, oneLine(paragraph))
		}
	}
	require.ElementsMatch(t, o.columns, described, "list A is the columns of %s, list B those of its doc comment", o.name)
	text := strings.Join(blocks, "\n\n")
	return o.subject + " " + strings.ToLower(text[:1]) + text[1:]
}

// columnTable formats a paragraph about columns, and lists the columns that it names.
func (o publicObject) columnTable(t *testing.T, paragraph string) (table string, described []string) {
	var rows [][]string
	var note string
	meanings := docColumns.Split(paragraph, -1)[1:]
	for i, head := range docColumns.FindAllString(paragraph, -1) {
		columns, meaning := strings.Split(head[1:], ", @"), oneLine(meanings[i])
		described = append(described, columns...)
		if meaning == "internal" {
			note = "\n\nThe other columns are internal."
			continue
		}
		var types []string
		for _, column := range columns {
			require.Contains(t, o.columns, column, "the doc comment of %s names it", o.name)
			types = append(types, shortTypes.Replace(o.types[slices.Index(o.columns, column)]))
		}
		if len(slices.Compact(slices.Clone(types))) == 1 {
			types = types[:1]
		}
		rows = append(rows, []string{testdoc.Code(columns...), testdoc.Code(types...), meaning})
	}
	return testdoc.Table([]string{"column", "type", "meaning"}, rows) + note, described
}

var shortTypes = strings.NewReplacer("timestamp with time zone", "timestamptz")

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// withoutDocComments lets a digest of a script survive a change of the manual.
func withoutDocComments(script string) string {
	return regexp.MustCompile(`(?m)^---( .*)?\n`).ReplaceAllString(script, "")
}
