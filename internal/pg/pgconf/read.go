// Package pgconf reads, compares, tries and changes the settings of a PostgreSQL server.
//
// Its values are the server's own: what a database, a role or the asking session has set is left out. Sessions must have a safe search_path.
package pgconf

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/pgname"
)

// Querier is a session or a transaction.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// Values of pg_settings.source.
const (
	fromDefault     = "default"
	fromFile        = "configuration file"
	fromEnvironment = "environment variable"
	fromCommandLine = "command line"
	fromServer      = "override"
)

// Setting is a row of pg_settings, or a custom setting that only the files have.
type Setting struct {
	Name, Category, Context, Type, Unit, Source string

	Value   string  // in effect
	Boot    string  // the built-in default
	File    *string // in postgresql.conf, or a file that it includes
	Auto    *string // in postgresql.auto.conf
	Pending bool    // a restart will change it
}

// Server has the settings by their names in lower case.
type Server map[string]Setting

const (
	settingsSQL = `SELECT json_object_agg(lower(name COLLATE "C"), json_build_object('Name', name, 'Category', category, 'Context', context, 'Type', vartype,
		'Unit', unit, 'Source', source, 'Value', current_setting(name), 'Boot', boot_val, 'Pending', pending_restart)), current_setting('is_superuser') = 'on',
		has_table_privilege('pg_file_settings', 'SELECT') FROM pg_settings
		WHERE (SELECT count(set_config('lc_messages', 'C', true)) FROM pg_roles WHERE rolname = current_user AND rolsuper) >= 0`
	filesSQL = `SELECT coalesce(json_agg(json_build_object('Name', lower(name COLLATE "C"), 'Value', setting, 'Failed', error IS NOT NULL,
		'Auto', sourcefile LIKE '%/postgresql.auto.conf') ORDER BY seqno), '[]'), pg_read_binary_file('postmaster.opts', 0, 1048576, true)
		FROM pg_file_settings WHERE setting IS NOT NULL`
)

// option finds a setting in postmaster.opts, which quotes each argument and escapes nothing.
var option = regexp.MustCompile(`"(?:-c ?|--)?([\w.-]+)=(.*?)"(?: |\n)`)

// Read reads all settings. Only a superuser sees the files, so others lack the settings that their session overrides.
// The server translates the categories, so Read sets lc_messages of a superuser's transaction to C.
func Read(ctx context.Context, q Querier) (all Server, err error) {
	var superuser, permitted bool
	var options []byte
	var lines []struct {
		Name, Value  string
		Failed, Auto bool
	}
	err = q.QueryRow(ctx, settingsSQL).Scan(&all, &superuser, &permitted)
	if superuser = superuser && permitted; err == nil && superuser { // a session keeps is_superuser when its role loses it
		err = q.QueryRow(ctx, filesSQL).Scan(&lines, &options)
	}
	if err != nil {
		return nil, fmt.Errorf("read PostgreSQL's settings: %w", err)
	}
	for _, line := range lines {
		s := all[line.Name]
		switch {
		case line.Failed && s.Context != "postmaster": // of those, a value that waits for a restart is an error too
			continue
		case line.Auto:
			s.Auto = &line.Value
		default:
			s.File = &line.Value
		}
		all[line.Name] = s
	}
	for _, found := range option.FindAllStringSubmatch(string(options), -1) {
		name := pgname.Fold(strings.ReplaceAll(found[1], "-", "_"))
		if s := all[name]; s.hidden() {
			s.Source, s.Value = fromCommandLine, found[2]
			all[name] = s
		}
	}
	for name, s := range all {
		if all[name] = s.settled(name); s.hidden() && !superuser {
			delete(all, name)
		}
	}
	return all, nil
}

// hidden reports whether pg_settings does not show the server's value.
func (s Setting) hidden() bool {
	return !s.fixed() && s.Source != fromDefault && s.Source != fromFile && s.Source != fromEnvironment
}

// fixed reports whether the files have no say.
func (s Setting) fixed() bool { return s.Source == fromCommandLine || s.Source == fromServer }

func (s Setting) settled(name string) Setting {
	inFiles := s.Auto != nil || s.File != nil
	if s.Name == "" {
		s.Name = name
	}
	if s.Source == fromServer && s.Type == "integer" && s.Context == "postmaster" { // such as wal_buffers: a file has asked the server to choose
		s.Source = fromFile
	}
	if s.hidden() {
		if s.Value, s.Source = s.Next(), fromDefault; inFiles {
			s.Source = fromFile
		}
	}
	// PostgreSQL keeps the flag of a change that was taken back, and sets it for a value that the command line overrides.
	s.Pending = s.Pending && !s.fixed() && (inFiles || s.Source == fromFile)
	return s
}

// Next is the value that the server would start with.
func (s Setting) Next() string {
	switch {
	case s.fixed():
		return s.Value
	case s.Auto != nil:
		return *s.Auto
	case s.File != nil:
		return *s.File
	case s.Source == fromDefault || s.Source == fromEnvironment:
		return s.Value
	}
	return s.Boot
}

// Now has the values in effect, as pg_settings.setting prints them.
func (all Server) Now() map[string]string {
	return all.values(func(s Setting) string { return s.Value })
}

// Next is Now after a restart.
func (all Server) Next() map[string]string { return all.values(Setting.Next) }

func (all Server) values(of func(Setting) string) map[string]string {
	values := make(map[string]string, len(all))
	for name, s := range all {
		values[name] = s.canonical(of(s))
	}
	return values
}

var (
	quantity = regexp.MustCompile(`^\s*(.*?)\s*([kMGT]?B|[um]?s|min|h|d)?\s*$`)
	units    = map[string]float64{
		"B": 1, "kB": 1 << 10, "8kB": 8 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40, "us": 1e-3, "ms": 1, "s": 1e3, "min": 60e3, "h": 3600e3, "d": 86400e3,
	}
	switches = map[string]string{"true": "on", "yes": "on", "on": "on", "false": "off", "no": "off", "off": "off"}
)

// canonical spells a valid value as pg_settings.setting does.
func (s Setting) canonical(value string) string {
	lower := pgname.Fold(value)
	switch s.Type {
	case "string":
		return value
	case "bool":
		if lower == "on" || strings.IndexAny(lower, "ty1") == 0 {
			return "on"
		}
		return "off"
	case "integer", "real":
		return s.number(value)
	case "enum":
		value = lower
	}
	if word, is := switches[lower]; is {
		return word
	}
	return value
}

func (s Setting) number(value string) string {
	if n, err := strconv.ParseInt(strings.TrimSpace(value), 0, 64); err == nil {
		return strconv.FormatInt(n, 10)
	}
	parts := quantity.FindStringSubmatch(value)
	if parts == nil {
		return value
	}
	n, err := strconv.ParseFloat(parts[1], 64)
	if err != nil {
		return value
	}
	if parts[2] != "" && units[s.Unit] != 0 {
		n *= units[parts[2]] / units[s.Unit]
	}
	if s.Type == "integer" {
		n = math.RoundToEven(n)
	}
	return strconv.FormatFloat(n, 'f', -1, 64)
}

// Custom reports whether a name is that of an extension's or an application's setting.
func Custom(name string) bool { return strings.Contains(name, ".") }
