package scenario

// A probe is code of an ordinary role that writes to PostgreSQL's log who runs it, and in whose session. Its place says where it is
// kept. testdata/rights has the probes, rights_places_test.go checks that no place lacks one, and rights_steps_test.go has the steps.
//
// alice and carol own probes. bob and the superuser dba are bystanders, who use only their own tables. mtm logs in as postgres.

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// tripwireClient is the application_name of the test's own sessions.
const tripwireClient = "tripwire"

// tripwire is a cluster with probes.
type tripwire struct {
	c       *testcluster.Cluster
	major   int             // of PostgreSQL
	tables  []string        // replicated tables with the columns id and v, which alice may write
	lastID  int             // of their rows
	logRead map[int]int64   // by node, the bytes of PostgreSQL's log that were read
	ran     map[string]bool // places
}

// TestTripwire runs all that mtm does with users' objects. No probe may run with other rights than its owner's, or in a bystander's session.
func TestTripwire(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, NoInit: true, Database: "shop", Settings: []string{
		"autovacuum=off", // it analyzes a superuser's table as that superuser
		"log_error_verbosity=terse", "log_min_error_statement=panic",
	}})
	w := &tripwire{c: c, logRead: map[int]int64{}, ran: map[string]bool{}}
	w.setUp(t)
	t.Run("every place has a probe", w.requireEveryPlace)

	const applied = "index predicate statistics domain generated opclass partition_key parent leaf path boss_index by_name row"
	const compared = "index predicate_constant composite_constant range_constant index_constant bound_constant path boss_index by_name"
	for _, step := range []struct {
		name    string
		run     func(*testing.T)
		reaches string // places whose probes must run in a session of mtm, or after ! must not
	}{
		{"init-cluster", w.initCluster, ""},
		{"copy", w.addNodes, "index opclass path boss_index"},
		{"rows", w.write, applied + " carol_parent carol_child !check"}, // a check that may write runs at the origin only
		{"row locks", w.lockRows, "index boss_index path"},
		{"early start", w.startEarly, "row"},
		{"new tables", w.createTables, "index_constant check_constant bound_constant view_constant using_constant"},
		{"altered tables", w.alterTables, "missing_constant summary options validator"},
		{"indexes and ANALYZE", w.buildIndexes, "concurrent concurrent_constant statistics"},
		{"sequences", w.moveSequences, ""},
		{"bystanders", w.standBy, ""},
		{"check_query", w.checkQuery, "index aggregate path"},
		{"recovery and upgrade of the schema", w.recoverAndUpgrade, applied + " concurrent_constant"},
		{"verify", w.verify, compared},
		{"scrub", w.scrub, compared},
		{"repair", w.repair, compared + " row"},
		{"an unlogged table", w.setUnlogged, ""},
		{"advise", w.advise, ""},
		{"maintain", w.maintain, "index statistics"},
		{"reinit", w.reinit, "index"},
		{"uninstall", w.uninstall, ""},
	} {
		finished := false
		t.Run(step.name, func(t *testing.T) {
			w.c = c.For(t)
			defer w.requireHarmless(t, strings.Fields(step.reaches)) // also of a step that has failed
			step.run(t)
			finished = true
		})
		require.True(t, finished, "the later steps need the work of step %q", step.name)
	}
	w.c = c
	t.Run("PostgreSQL itself maintains a table as its owner", w.maintainAsSuperuser)
	t.Run("every probe has run", w.requireAllRan)
}

// setUp fills the database of node 1, which is in no cluster yet.
func (w *tripwire) setUp(t *testing.T) {
	url := w.c.Node(1).PgURL()
	root := openSession(t, url, "postgres")
	execSQL(t, root, `CREATE ROLE alice LOGIN; CREATE ROLE carol LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE dba LOGIN SUPERUSER;
		ALTER DATABASE shop OWNER TO alice`)
	w.tables = strings.Fields(`own.plain own.forced own.revoked own.keyless own.searching own.parts own.colored own.pointing own.child
		boss.typed boss.indexed boss.classed boss.parts boss.child boss.wrapped`)
	if w.major = one[int](t, root, "SELECT current_setting('server_version_num')::int / 10000"); w.major >= 18 {
		w.tables = append(w.tables, "own.virtual", "own.virtual_keyless")
	}
	runParagraphs(t, url, w.scripts(t))
	w.writeRows(t, openSession(t, url, "alice"), 2)
	w.newRuns(t) // the superuser's own DDL has run probes
}

// setUnlogged gives the database one writer for a moment: init-cluster has made the table logged.
func (w *tripwire) setUnlogged(t *testing.T) {
	admin := w.c.Node(1).Connect()
	execSQL(t, admin, "ALTER DATABASE shop SET mtm.route = leader")
	execSQL(t, w.as(t, "alice", 1), "ALTER TABLE own.unlogged SET UNLOGGED")
	execSQL(t, admin, "ALTER DATABASE shop RESET mtm.route")
}

// scripts returns the SQL that makes the probes.
func (w *tripwire) scripts(t *testing.T) string {
	all := rightsScript(t, "probes") + rightsScript(t, "tables") + rightsScript(t, "others")
	if w.major >= 18 {
		all += rightsScript(t, "virtual")
	}
	return all + rightsScript(t, "names")
}

// rightsScript returns a file of testdata/rights without its opening comment.
func rightsScript(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("testdata", "rights", name+".sql"))
	require.NoError(t, err)
	_, paragraphs, _ := strings.Cut(string(text), "\n\n")
	return paragraphs + "\n"
}

// runParagraphs runs each paragraph as the role that its first line names. After "-- role: a b" it runs twice, with a and b for :t.
func runParagraphs(t *testing.T, url, script string) {
	sessions := map[string]*pgx.Conn{}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(script), "\n\n") {
		heading, sql, _ := strings.Cut(strings.TrimPrefix(paragraph, "-- "), "\n")
		role, names, repeats := strings.Cut(heading, ": ")
		if sessions[role] == nil {
			sessions[role] = openSession(t, url, role)
		}
		if !repeats {
			execSQL(t, sessions[role], sql)
		}
		for name := range strings.FieldsSeq(names) {
			execSQL(t, sessions[role], strings.ReplaceAll(sql, ":t", name))
		}
	}
}

// openSession logs in until the test ends. Only bystanders keep the database's search_path, on which every name may be a probe.
func openSession(t *testing.T, url, role string) *pgx.Conn {
	t.Helper()
	conf, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	conf.User, conf.RuntimeParams["application_name"] = role, tripwireClient
	if role == "postgres" {
		conf.RuntimeParams["search_path"] = "pg_catalog"
	} else if !isBystander(role) {
		conf.RuntimeParams["search_path"] = "public"
	}
	db, err := pgx.ConnectConfig(t.Context(), conf)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close(context.Background()) })
	return db
}

// as opens a session through the gateway of a node.
func (w *tripwire) as(t *testing.T, role string, node int) *pgx.Conn {
	t.Helper()
	return openSession(t, w.c.Node(node).URL(), role)
}

func isBystander(role string) bool { return role == "bob" || role == "dba" }

// probeRun is what a probe has logged.
type probeRun struct{ Place, User, Session, Application, Stack string }

// isHarmless reports whether the probe ran with its owner's rights, and in no session of a role that does not use its table.
func (r probeRun) isHarmless() bool {
	owner := "alice"
	if strings.HasPrefix(r.Place, "carol") {
		owner = "carol"
	}
	switch {
	case r.User != owner:
		return false
	case r.Session == owner, r.Session == "postgres":
		return true
	default: // their foreign keys reference each other's tables
		return !isBystander(r.Session) && strings.HasSuffix(r.Place, "parent")
	}
}

// newRuns returns the distinct runs that the nodes have logged since the last call.
func (w *tripwire) newRuns(t *testing.T) []probeRun {
	runs := map[probeRun]bool{}
	for _, n := range w.c.Nodes() {
		log, err := os.Open(n.Info().PgLog)
		require.NoError(t, err)
		_, err = log.Seek(w.logRead[n.ID], io.SeekStart)
		require.NoError(t, err)
		for lines := bufio.NewReader(log); ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				require.ErrorIs(t, err, io.EOF) // the next call reads a line that is incomplete now
				break
			}
			w.logRead[n.ID] += int64(len(line))
			if _, record, found := strings.Cut(line, "LOG:  tripwire "); found {
				var run probeRun
				require.NoError(t, json.NewDecoder(strings.NewReader(record)).Decode(&run), line)
				runs[run], w.ran[run.Place] = true, true
			}
		}
		require.NoError(t, log.Close())
	}
	return slices.Collect(maps.Keys(runs))
}

// requireHarmless judges the new runs. places is what a step reaches.
func (w *tripwire) requireHarmless(t *testing.T, places []string) {
	reached, harmful := map[string]bool{}, map[string]string{}
	for _, r := range w.newRuns(t) {
		if r.Application != tripwireClient {
			reached[r.Place] = true
		}
		if !r.isHarmless() {
			harmful[fmt.Sprintf("probe %s ran as %s in a session of %s (%s)", r.Place, r.User, r.Session, r.Application)] = r.Stack
		}
	}
	for _, what := range slices.Sorted(maps.Keys(harmful)) {
		t.Errorf("%s:\n%s", what, harmful[what])
	}
	unmet := slices.DeleteFunc(places, func(place string) bool {
		place, never := strings.CutPrefix(place, "!")
		return reached[place] != never
	})
	assert.Empty(t, unmet, "mtm's sessions ran the probes %v", slices.Sorted(maps.Keys(reached)))
}

// maintainAsSuperuser is the one exception. It also shows that the test sees a probe that runs as a superuser.
func (w *tripwire) maintainAsSuperuser(t *testing.T) {
	execAll(t, openSession(t, w.c.Node(1).PgURL(), "postgres"), "ANALYZE boss.indexed", "REINDEX TABLE boss.indexed")
	runs := w.newRuns(t)
	require.NotEmpty(t, runs)
	for _, r := range runs {
		require.Equal(t, "boss_index as postgres", r.Place+" as "+r.User)
		require.False(t, r.isHarmless())
	}
}

// placeInScript matches the argument of a probe, or a tag.
var placeInScript = regexp.MustCompile(`\.(?:at|now|note)\('+(\w+)'|(\w+_constant)`)

func (w *tripwire) requireAllRan(t *testing.T) {
	execSQL(t, openSession(t, w.c.Node(1).PgURL(), "alice"), "SELECT unnest('{a}'::text[]), shadow.pg_backend_pid(), 1 OPERATOR(probe.===) 1, '1'::probe.color::text")
	w.newRuns(t)
	for _, match := range placeInScript.FindAllStringSubmatch(w.scripts(t), -1) {
		assert.True(t, w.ran[match[1]+match[2]], match[0])
	}
}
