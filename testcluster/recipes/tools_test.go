package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestTools runs other people's programs as the manual says, on one cluster. docs/contributing/testing-clusters.md lists the tools that have tests elsewhere.
func TestTools(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	directory := privateLoopback()
	o := testcluster.Options{NoProxy: true, HBA: []string{
		fmt.Sprintf(`host all clerk 127.0.0.1/32 ldap ldapserver=%s ldapport=3890 ldapprefix="cn=" ldapsuffix=",cn=shop"`, directory),
	}}
	if hasExtension("pg_cron") {
		o.Settings = []string{"shared_preload_libraries=pg_cron", "cron.database_name=cron"}
	}
	c := startShop(t, o)
	c.Node(1).Psql("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app")
	run := func(name string, test func(*recipe)) {
		t.Run(name, func(t *testing.T) { test(openShell(t, c.For(t))) })
	}
	run("pg_cron is scheduled", scheduleCron) // its jobs run at the full minute, so the other tools go first
	run("JDBC", useJDBC)
	run("pgx", usePgx)
	run("psycopg", usePsycopg)
	run("node-postgres", useNodePostgres)
	run("Django", useDjango)
	run("Rails", useRails)
	run("PgQ", usePgQ)
	run("pg_partman", usePartman)
	run("LDAP", func(m *recipe) { useLDAP(m, directory) })
	run("Nagios", useNagios)
	run("Icinga", useIcinga)
	run("pg_cron", awaitCron)
	c.RequireEqual()
}

func hasExtension(name string) bool {
	bin, err := devcluster.FindPgBin()
	if err != nil {
		return false
	}
	share, err := exec.Command(filepath.Join(bin, "pg_config"), "--sharedir").Output()
	if err == nil {
		_, err = os.Stat(filepath.Join(strings.TrimSpace(string(share)), "extension", name+".control"))
	}
	return err == nil
}

// needs skips the test of a tool that is missing, except in CI.
func (m *recipe) needs(tool string, has bool) {
	if !has {
		require.Empty(m.t, os.Getenv("CI"), "CI needs %s", tool)
		m.t.Skipf("%s is not installed: scripts/deps.sh test or scripts/drivers.sh provides it", tool)
	}
}

// requireOnAll compares the result of a query on each node.
func (m *recipe) requireOnAll(want, sql string) {
	m.t.Helper()
	for _, n := range m.c.Nodes() {
		require.Equal(m.t, want, n.Psql(sql), "node %d", n.ID)
	}
}

func scheduleCron(m *recipe) {
	m.needs("pg_cron", hasExtension("pg_cron"))
	m.c.Node(1).Psql("SET mtm.sequence_mode = step; CREATE TABLE tick (minute timestamptz DEFAULT date_trunc('minute', now()), id serial)")
	m.sh("mtmctl databases exclude cron")
	for _, n := range m.c.Nodes() {
		m.ask(fmt.Sprintf("-h db%d -p 5432 postgres", n.ID), "CREATE DATABASE cron")
		m.ask(fmt.Sprintf("-h db%d -p 5432 -1 -f - cron", n.ID), strings.ReplaceAll(blocksOf(m.t, "change-feeds.md", "text")["pg_cron"][0], "5433", m.port(n.URL())))
	}
}

func awaitCron(m *recipe) {
	m.needs("pg_cron", hasExtension("pg_cron"))
	for _, n := range m.c.Nodes() {
		cron := m.c.In("cron").Node(n.ID).ConnectPg()
		eventually(m.t, func(t *assert.CollectT) {
			var runs string
			require.NoError(t, cron.QueryRow(m.t.Context(), "SELECT string_agg(status || ' ' || return_message, ', ') FROM cron.job_run_details").Scan(&runs))
			require.Contains(t, runs, "succeeded")
		})
	}
	m.requireOnAll("t|{1}", "SELECT count(*) = count(DISTINCT minute), array_agg(DISTINCT id % 16) FROM tick") // an id's remainder is its node
}

// runApplication runs the manual's code and then a file of testdata/tools, which loses one conflict with node 2.
func (m *recipe) runApplication(interpreter, manual, file string) {
	application, err := os.ReadFile("testdata/tools/" + file)
	require.NoError(m.t, err)
	m.write(file, manual+string(application))
	require.Contains(m.t, m.sh(fmt.Sprintf("PGUSER=app %s %s '%s'", interpreter, file, m.c.Node(2).URL())), "attempts: 2\n")
}

// hostsOf turns the manual's list of hosts into the cluster's. Its nodes differ by port, so the port becomes a list too.
func (m *recipe) hostsOf(settings string) string {
	var ports []string
	for _, n := range m.c.Nodes() {
		ports = append(ports, m.port(n.URL()))
	}
	return strings.NewReplacer("db1,db2,db3", "127.0.0.1,127.0.0.1,127.0.0.1", "5433", `"`+strings.Join(ports, ",")+`"`).Replace(settings)
}

func useDjango(m *recipe) {
	const python = "/usr/bin/python3"
	m.needs("Django", exec.Command(python, "-c", "import django, psycopg2").Run() == nil)
	m.runApplication(python, m.hostsOf(strings.Join(blocksOf(m.t, "drivers.md", "python")["Django"], "")), "django_app.py")
	m.requireOnAll("abc", "SELECT first_name FROM auth_user")
}

func useRails(m *recipe) {
	m.needs("Active Record", exec.Command("ruby", "-ractive_record", "-rpg", "-e", "").Run() == nil)
	m.write("database.yml", m.hostsOf(blocksOf(m.t, "drivers.md", "yaml")["Rails"][0]))
	m.runApplication("ruby", blocksOf(m.t, "drivers.md", "ruby")["Rails"][0], "rails_app.rb")
	m.requireOnAll("abc|1", "SELECT name, version FROM authors, schema_migrations")
}

// usePgQ has the queue on node 2, and a producer on node 3 that uses the manual's outbox.
func usePgQ(m *recipe) {
	m.needs("PgQ", hasExtension("pgq"))
	queue := m.c.Node(2)
	outbox, move, _ := strings.Cut(m.blockWith("change-feeds.md", "pgq.insert_event"), "\n")
	queue.Psql("CREATE EXTENSION pgq; GRANT pgq_admin TO app; SELECT pgq.create_queue('q'); SELECT pgq.register_consumer('q', 'c');" +
		"SELECT pgq.set_queue_config('q', 'ticker_max_lag', '0.2 s'); SET ROLE app;" + outbox)
	m.serve("pgqd", m.write("pgqd.ini", fmt.Sprintf(
		"[pgqd]\nbase_connstr = host=127.0.0.1 port=%s user=postgres\ndatabase_list = shop\nticker_period = 0.2\nsyslog = 0\n", m.port(queue.URL()))))
	m.c.Node(3).Psql("SET ROLE app; INSERT INTO outbox (type, data) VALUES ('mail', 'moved')")
	queue.Psql("SET ROLE app; SELECT pgq.insert_event('q', 'mail', 'direct');" + move)
	var got []string
	eventually(m.t, func(t *assert.CollectT) {
		got = append(got, strings.Fields(queue.Psql(`SET ROLE app; SELECT coalesce(pgq.next_batch('q', 'c'), 0) AS batch \gset
			SELECT :batch > 0 AS some \gset
			\if :some
				SELECT ev_data FROM pgq.get_batch_events(:batch);
				SELECT pgq.finish_batch(:batch) \gset
			\endif`))...)
		require.Equal(t, []string{"direct", "moved"}, got)
	})
}

// blockWith returns the text block of a page that contains word.
func (m *recipe) blockWith(page, word string) string {
	for _, blocks := range blocksOf(m.t, page, "text") {
		for _, block := range blocks {
			if strings.Contains(block, word) {
				return block
			}
		}
	}
	require.FailNow(m.t, "no such block", "%s in %s", word, page)
	return ""
}

func useLDAP(m *recipe, address string) {
	m.c.Node(1).Psql("CREATE ROLE clerk LOGIN")
	conf := m.write("slapd.conf", "database ldif\ndirectory "+m.dir+"\nsuffix cn=shop\nrootdn cn=clerk,cn=shop\nrootpw secret\n")
	m.serve("slapd", "-d", "0", "-f", conf, "-h", "ldap://"+address+":3890")
	login := func(password string) error {
		conn, err := pgx.Connect(m.t.Context(), fmt.Sprintf("host=127.0.0.1 port=%s dbname=shop user=clerk password=%s", m.port(m.c.Node(2).URL()), password))
		if err != nil {
			return err
		}
		return conn.Close(m.t.Context())
	}
	eventually(m.t, func(t *assert.CollectT) { require.NoError(t, login("secret")) })
	requireSQLState(m.t, login("wrong"), "28000", "LDAP authentication failed")
}

// useNagios checks that Nagios finds the state, the text and the performance data in the answer of mtmctl check.
func useNagios(m *recipe) {
	bin, err := mtmctlDir()
	require.NoError(m.t, err)
	me, err := user.Current()
	require.NoError(m.t, err)
	m.write("objects.cfg", strings.ReplaceAll(fmt.Sprintf(`define command {; command_name check_mtm; command_line %s/mtmctl check --dev %s; }
define contact {; contact_name admin; host_notification_commands check_mtm; service_notification_commands check_mtm; }
define host {; host_name db; max_check_attempts 1; }
define service {; host_name db; service_description mtm; check_command check_mtm; max_check_attempts 1; check_interval 1; }
`, bin, m.c.Dev().Dir()), "; ", "\n"))
	m.serve("nagios4", m.write("nagios.cfg", strings.ReplaceAll(fmt.Sprintf("cfg_file=objects.cfg log_file=log status_file=status lock_file=lock "+
		"object_cache_file=cache temp_file=temp temp_path=. check_result_path=. query_socket=query check_external_commands=0 retain_state_information=0 "+
		"use_syslog=0 check_for_updates=0 check_workers=1 interval_length=2 status_update_interval=2 nagios_user=%s nagios_group=%s\n", me.Uid, me.Gid), " ", "\n")))
	eventually(m.t, func(t *assert.CollectT) {
		status, err := os.ReadFile(filepath.Join(m.dir, "status"))
		require.NoError(t, err)
		require.Regexp(t, `(?s)servicestatus \{.*\tcurrent_state=0\n.*\tplugin_output=MTM OK - 3 of 3 nodes serve\n.*\tperformance_data=serving=3;`, string(status))
	})
}

// useIcinga is useNagios for Icinga 2.
func useIcinga(m *recipe) {
	bin, err := mtmctlDir()
	require.NoError(m.t, err)
	me, err := user.Current()
	require.NoError(m.t, err)
	group, err := user.LookupGroupId(me.Gid)
	require.NoError(m.t, err)
	args := []string{"daemon", "-DRunAsUser=" + me.Username, "-DRunAsGroup=" + group.Name, "-DConcurrency=1"}
	for _, dir := range strings.Fields("ConfigDir DataDir LogDir CacheDir SpoolDir InitRunDir ZonesDir") {
		args = append(args, "-D"+dir+"="+m.dir)
	}
	m.serve("icinga2", append(args, "-c", m.write("icinga2.conf", fmt.Sprintf(`object CheckerComponent "checker" {}
object CheckCommand "mtm" { command = ["%s/mtmctl", "check", "--dev", %q] }
object Host "db" { check_command = "mtm"; check_interval = 2s; retry_interval = 2s }
object PerfdataWriter "results" {
	host_temp_path = "%[3]s/open"; host_perfdata_path = "%[3]s/results"; rotation_interval = 1s
	service_temp_path = "%[3]s/unused"; service_perfdata_path = "%[3]s/unused"
	host_format_template = "$host.state$, $host.output$, $host.perfdata$"
}
`, bin, m.c.Dev().Dir(), m.dir)))...)
	m.awaitOutput("cat results.*", 0, "(?s)UP, MTM OK - 3 of 3 nodes serve.*, serving=3;")
}

// usePartman moves a table's rows into partitions, a commit for each, and then has another node make and drop partitions.
func usePartman(m *recipe) {
	m.needs("pg_partman", hasExtension("pg_partman"))
	m.c.Node(1).Psql(`CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman; GRANT ALL ON SCHEMA partman TO app;
		GRANT ALL ON ALL TABLES IN SCHEMA partman TO app; GRANT EXECUTE ON ALL ROUTINES IN SCHEMA partman TO app;
		SET ROLE app; CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
		SELECT partman.create_parent('public.events', 'id', 'native', '10', p_premake => 1); INSERT INTO events SELECT generate_series(0, 59);
		CALL partman.partition_data_proc('public.events', p_wait => 0)`)
	const state = "SELECT count(*), count(DISTINCT tableoid), (SELECT count(*) FROM events_default), to_regclass('events_p60') FROM events"
	m.requireOnAll("60|6|0|", state)
	m.c.Node(2).Psql(`SET ROLE app; UPDATE partman.part_config SET retention = 30, retention_keep_table = false; CALL partman.run_maintenance_proc()`)
	m.requireOnAll("40|4|0|events_p60", state)
}
