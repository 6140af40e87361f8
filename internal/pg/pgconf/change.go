package pgconf

import (
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgname"
	"mtm/internal/process/retry"
)

// ALTER SYSTEM checks one value at a time, has no dry run, and writes an empty list so that the server does not start. So a change is a whole
// new postgresql.auto.conf, which the server's own program tries before it replaces the old one.

//go:embed trial.sh
var trialScript string

// Changes has new values by their names in lower case. nil takes a setting out of postgresql.auto.conf.
type Changes map[string]*string

// MaxValue bounds a value, in bytes.
const MaxValue = 4096

var (
	validName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}(\.[a-z_][a-z0-9_]{0,62})?$`)
	nameOf    = regexp.MustCompile(`^\s*[^\s=']*`)
)

// Valid fails for what cannot be a line of a configuration file.
func Valid(name, value string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("%q is not the name of a setting", name)
	}
	if len(value) > MaxValue || strings.ContainsAny(value, "\x00\r\n") {
		return fmt.Errorf("the value of %s must be one line of at most %d bytes", name, MaxValue)
	}
	return nil
}

// Has reports whether the setting is as that one of Changes would leave it.
func (s Setting) Has(value *string) bool {
	if value == nil {
		return s.Auto == nil
	}
	return (s.Auto != nil || s.fixed()) && s.canonical(s.Next()) == s.canonical(*value)
}

// With is the server once its files have the changes.
func (all Server) With(changes Changes) Server {
	next := maps.Clone(all)
	for name, value := range changes {
		s := next[name]
		s.Auto = value
		s.Pending = s.Context == "postmaster" && s.canonical(s.Next()) != s.canonical(s.Value)
		next[name] = s
	}
	return next
}

// quietSQL keeps the values out of the server's log and statistics.
const quietSQL = `SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_duration_sample = -1; SET log_transaction_sample_rate = 0;
	SET log_min_messages = fatal; SET track_activities = off; SET pg_stat_statements.track = none`

// Trial is a change with which the server would start.
type Trial struct{ before, after string }

// Try finds out whether the server would start with the changes, and let mtmd work. It changes nothing but its session, which is a
// superuser's and must not be kept.
func (all Server) Try(ctx context.Context, conn *pgx.Conn, changes Changes) (t Trial, err error) {
	if _, err := conn.Exec(ctx, quietSQL); err != nil {
		return t, err
	}
	var file []byte
	var programs string
	err = conn.QueryRow(ctx, `SELECT pg_read_binary_file('postgresql.auto.conf', 0, 16777216, true), setting FROM pg_config WHERE name = 'BINDIR'`).Scan(&file, &programs)
	if err != nil {
		return t, err
	}
	t.before = strings.TrimRight(string(file), "\n")
	lines := slices.DeleteFunc(strings.Split(t.before, "\n"), func(line string) bool {
		_, changed := changes[pgname.Fold(strings.TrimSpace(nameOf.FindString(line)))]
		return changed
	})
	next := all.With(changes)
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if err := next.check(ctx, conn, name); err != nil {
			return t, fmt.Errorf("%s: %w", name, plain(err))
		}
		if value := changes[name]; value != nil {
			lines = append(lines, line(name, *value))
		}
	}
	t.after = strings.Join(lines, "\n")
	for name, s := range all {
		if s.Source == fromCommandLine {
			lines = append(lines, line(name, s.Value))
		}
	}
	values := next.Next()
	err = shell(ctx, conn, trialScript, slices.Concat([]string{programs, values["config_file"], strings.Join(lines, "\n"), values["huge_pages"], logDirectory(values),
		values["log_filename"], values["unix_socket_group"]},
		pgname.Files(values["unix_socket_directories"]))...)
	if err != nil {
		return t, fmt.Errorf("PostgreSQL would not start: %w", err)
	}
	return t, nil
}

func logDirectory(values map[string]string) string {
	if values["logging_collector"] != "on" {
		return ""
	}
	return values["log_directory"]
}

func line(name, value string) string {
	return name + " = '" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value) + "'"
}

const writeScript = `file=postgresql.auto.conf
printf '%s\n' "$2" >$file.mtm
sync $file.mtm
[ "$(cat $file 2>/dev/null)" = "$1" ] || { rm $file.mtm; echo "it was changed meanwhile" >&2; exit 1; }
mv $file.mtm $file
sync .`

// Write makes the change, in the session that has tried it. Reload must follow.
func (t Trial) Write(ctx context.Context, conn *pgx.Conn) error {
	if err := shell(ctx, conn, writeScript, t.before, t.after); err != nil {
		return fmt.Errorf("write postgresql.auto.conf: %w", err)
	}
	return nil
}

// Reload has the server read its files, and waits until the session has.
func Reload(ctx context.Context, q Querier) error {
	var before time.Time
	err := q.QueryRow(ctx, `SELECT pg_conf_load_time() WHERE pg_reload_conf()`).Scan(&before)
	for done := false; err == nil && !done; {
		if err = retry.Pause(ctx, 20*time.Millisecond); err == nil {
			err = q.QueryRow(ctx, `SELECT pg_conf_load_time() <> $1`, before).Scan(&done)
		}
	}
	return err
}

// shell runs a script as the server's user, in its data directory. The error of one that fails is what it has printed. $scratch is
// a directory for it, which backups skip and a restart removes.
func shell(ctx context.Context, conn *pgx.Conn, script string, args ...string) error {
	run := func(text string) error {
		_, err := conn.Exec(ctx, "COPY (SELECT '"+base64.StdEncoding.EncodeToString([]byte(text+"\n"))+`') TO PROGRAM 'script=$(base64 -d) && eval "$script"'`)
		return plain(err)
	}
	scratch := "base/pgsql_tmp/pgsql_tmp_mtm_" + rand.Text()
	head := "set -e; scratch=$PWD/" + scratch + `; mkdir -p "$scratch"; exec 2>"$scratch/errors"; set --`
	for _, arg := range args {
		head += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	err := run(head + "\n" + script)
	var said []byte
	if err != nil && conn.QueryRow(ctx, `SELECT pg_read_binary_file($1, 0, 8192)`, scratch+"/errors").Scan(&said) == nil && len(said) > 0 {
		text := regexp.MustCompile(`(?m)^.*?[A-Z]:  |/`+scratch+`/data`).ReplaceAllString(strings.ToValidUTF8(string(said), "?"), "")
		err = errors.New(strings.ReplaceAll(strings.TrimSpace(text), "\n", "; "))
	}
	return errors.Join(err, run("rm -rf "+scratch))
}

// plain is an error of PostgreSQL with its detail and hint.
func plain(err error) error {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return errors.New(strings.TrimSpace(pg.Message + ". " + strings.TrimSpace(pg.Detail+" "+pg.Hint)))
	}
	return err
}
