package pgconf

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgname"
	"mtm/internal/testutil/testpg"
)

var pg = &testpg.Server{Settings: []string{"timezone=UTC", "shared_buffers=16MB", "session_preload_libraries=plpgsql"}}

func TestMain(m *testing.M) { testpg.Main(m, nil, pg) }

func open(t *testing.T, options string) (*pgx.Conn, Server) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), pg.DSN("postgres")+" "+options)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	server, err := Read(t.Context(), conn)
	require.NoError(t, err)
	return conn, server
}

func changes(settings ...string) Changes {
	all := Changes{}
	for _, s := range settings {
		name, value, set := strings.Cut(s, "=")
		if all[name] = nil; set {
			all[name] = &value
		}
	}
	return all
}

func set(t *testing.T, settings ...string) {
	t.Helper()
	conn, server := open(t, "")
	trial, err := server.Try(t.Context(), conn, changes(settings...))
	require.NoError(t, err)
	require.NoError(t, trial.Write(t.Context(), conn))
	require.NoError(t, Reload(t.Context(), conn))
}

func TestRefusals(t *testing.T) {
	conn, server := open(t, "")
	for settings, why := range map[string]string{
		"no_such=1":                          "no such setting",
		"include=other.conf":                 "no such setting",
		"work_mem=much":                      "invalid value",
		"max_connections=0":                  "outside the valid range",
		"superuser_reserved_connections=100": "must be less than",
		"wal_level=minimal":                  "WAL streaming",
		"min_wal_size=2MB":                   "at least twice",
		"shared_preload_libraries=absent":    "absent",
		"session_preload_libraries=absent":   "absent",
		"local_preload_libraries=plpgsql":    "plugins",
		"shared_buffers=7TB":                 "MB of shared memory",
		"shared_buffers=7TB huge_pages=on":   "MB of huge pages",
		"ssl=on":                             "server.crt",
		"default_table_access_method=absent": "does not exist",
		"synchronous_standby_names=absent":   "every commit would wait",
		"session_replication_role=replica":   "triggers",
		"plpgsql.variable_conflict=never":    "does not accept",
		"pre_auth_delay=6":                   "sessions in time",
		"post_auth_delay=1min":               "sessions in time",
		"exit_on_error=yes":                  "would end",
		"port=1":                             "might not reach",
		"listen_addresses=":                  "might not reach",
		"unix_socket_directories=/absent":    "cannot write",
		"data_directory=/absent":             "read-only",
		"transaction_read_only=on":           "read-only",
		"mtm.route=leader":                   "setting of mtm",

		"logging_collector=on log_directory=/absent/log": "cannot write",
	} {
		_, err := server.Try(t.Context(), conn, changes(strings.Fields(settings)...))
		assert.ErrorContains(t, err, why, settings)
	}
	_, after := open(t, "")
	require.Equal(t, server, after)
	left, err := os.ReadDir(filepath.Join(pg.Dir, "data/base/pgsql_tmp"))
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestChangesSurviveARestart(t *testing.T) {
	const odd = `it's "$(false)" \n # é hunter2`
	set(t, "log_statement=all", "max_locks_per_transaction=99")
	set(t, "app.key="+odd, `search_path="A b", c`, "shared_preload_libraries=", "shared_buffers=20MB", "max_locks_per_transaction", "listen_addresses=localhost")
	_, server := open(t, "")
	require.True(t, server["shared_buffers"].Pending)
	require.False(t, server["max_locks_per_transaction"].Pending, "it was taken back")
	require.Equal(t, "2560", server.Next()["shared_buffers"])
	pg.Stop()
	require.NoError(t, pg.Start())
	conn, server := open(t, "")
	var got []string
	require.NoError(t, conn.QueryRow(t.Context(), `SELECT array_agg(current_setting(n)) FROM unnest('{app.key,search_path,shared_buffers}'::text[]) n`).Scan(&got))
	require.Equal(t, []string{odd, `"A b", c`, "20MB"}, got)
	log, err := os.ReadFile(filepath.Join(pg.Dir, "log"))
	require.NoError(t, err)
	require.NotContains(t, string(log), "TO PROGRAM")

	trial, err := server.Try(t.Context(), conn, changes("work_mem=9MB"))
	require.NoError(t, err)
	require.NoError(t, pg.Exec("postgres", "ALTER SYSTEM RESET log_statement"))
	require.ErrorContains(t, trial.Write(t.Context(), conn), "changed meanwhile")
	set(t, "app.key", "search_path")
}

func TestOnlyMeaningsDiffer(t *testing.T) {
	results := func(settings ...string) Results {
		set(t, settings...)
		var both []Results
		for _, options := range []string{"", "timezone=Europe/Rome datestyle=Postgres search_path=x statement_timeout=0 array_nulls=off"} {
			conn, _ := open(t, options)
			r, err := ReadResults(t.Context(), conn)
			require.NoError(t, err)
			both = append(both, r)
		}
		require.Empty(t, Compare(both), "a session's own values do not count")
		return both[0]
	}
	usual := results()
	require.Empty(t, Compare([]Results{usual, results("timezone=Etc/GMT", `search_path="$user",PUBLIC`, "array_nulls=yes", "lc_time=POSIX", "work_mem=9MB", "jit=off")}))
	other := results("timezone=Asia/Tokyo", "datestyle=German", "statement_timeout=60s", "app.key=hunter2")
	require.Equal(t, []Difference{
		{"DateStyle", []string{"the default", "'German, DMY'"}},
		{"TimeZone", []string{"the default", "'Asia/Tokyo'"}},
		{"app.key", []string{"the default", "value B"}},
		{"statement_timeout", []string{"the default", "'1min'"}},
	}, Compare([]Results{usual, other}))
	set(t, "timezone", "datestyle", "statement_timeout", "app.key")

	require.NoError(t, pg.Exec("postgres", "DROP ROLE IF EXISTS app; CREATE ROLE app LOGIN"))
	_, server := open(t, "user=app search_path=x")
	require.NotContains(t, server, "search_path")
	require.Equal(t, "UTC", server["timezone"].Value)
}

func TestLanguageChangesNoCategory(t *testing.T) {
	t.Setenv("LANGUAGE", "de") // counts under any locale but C
	pg.Stop()
	require.NoError(t, pg.Start())
	conn, server := open(t, "lc_messages=C.UTF-8")
	var category string
	require.NoError(t, conn.QueryRow(t.Context(), `SELECT category FROM pg_settings WHERE name = 'work_mem'`).Scan(&category))
	if neutralCategory.MatchString(category) {
		t.Skip("this server does not translate its messages")
	}
	require.False(t, server["work_mem"].ChangesResults())

	set(t, "lc_messages=C.UTF-8")
	defer set(t, "lc_messages")
	_, server = open(t, "")
	require.Equal(t, "C.UTF-8", server["lc_messages"].Value)
}

func TestOthersManageTheSetting(t *testing.T) {
	conn, server := open(t, "")
	server["work_mem"] = Setting{Name: "work_mem", Context: "user", Source: fromCommandLine, Value: "1MB"}
	_, err := server.Try(t.Context(), conn, changes("work_mem=2MB"))
	require.ErrorContains(t, err, "command line")
	server["allow_alter_system"] = Setting{Value: "off"}
	_, err = server.Try(t.Context(), conn, changes("jit=off"))
	require.ErrorContains(t, err, "allow_alter_system is off")
}

func FuzzItems(f *testing.F) {
	f.Add(`a, "b`, ` c`)
	f.Fuzz(func(t *testing.T, a, b string) {
		quote := func(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }
		require.Equal(t, []string{a, b}, pgname.Names(quote(a)+", "+quote(b)))
	})
}
