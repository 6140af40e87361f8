package pgconf

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
)

// What is known to change no result. Any other setting counts, so also one of a later version or of an extension.
var (
	neutralCategory = regexp.MustCompile(`^(Autovacuum|Vacuuming|Connections|File Locations|Lock Management|Query Tuning|Replication|Reporting|` +
		`Resource Usage|Statistics|Write-Ahead Log)|Library Preloading$`)
	neutralName = regexp.MustCompile(`^(vacuum_|jit_|trace_|(auto_explain|pg_stat_statements|pg_prewarm|pgaudit)\.|` +
		`(dynamic_library_path|extension_control_path|temp_tablespaces|gin_pending_list_limit|default_toast_compression|mtm\.container)$)`)
)

// ChangesResults reports whether a statement may have another outcome under another value.
func (s Setting) ChangesResults() bool {
	ofSessions := s.Context == "user" || s.Context == "superuser"
	return (ofSessions || Custom(s.Name) && s.Context != "internal") && !neutralCategory.MatchString(s.Category) && !neutralName.MatchString(s.Name)
}

// Value is one of a setting that changes results. The zero Value is the default.
type Value struct {
	Text    string `json:"text,omitempty"` // empty for a custom setting, which may hold a secret
	Meaning string `json:"meaning"`        // a digest, the same for all spellings
}

// Results has the settings that change results and do not have their default. So versions that know different settings can be compared.
type Results map[string]Value

// zoneSQL lists the offsets of a time zone, of which some have many names. It is empty for UTC.
const zoneSQL = `SELECT coalesce(string_agg(week || ' ' || seconds, ' ' ORDER BY week) FILTER (WHERE seconds <> 0), '')
	FROM (SELECT week, date_part('timezone', to_timestamp(week * 604800::float8))::int AS seconds FROM generate_series(0, 3500) week
		WHERE (SELECT set_config('TimeZone', $1, true)) IS NOT NULL) offsets`

// Results picks them. It changes the time zone of an open transaction.
func (all Server) Results(ctx context.Context, q Querier) (Results, error) {
	results := Results{}
	for name, s := range all {
		if !s.ChangesResults() || s.Source == fromDefault || s.Source == fromServer {
			continue
		}
		meaning, usual := s.meaning(s.Value), s.meaning(s.Boot)
		if name == "timezone" {
			usual = ""
			if err := q.QueryRow(ctx, zoneSQL, s.Value).Scan(&meaning); err != nil {
				return nil, fmt.Errorf("read the server's time zone: %w", err)
			}
		}
		switch {
		case meaning == usual:
		case Custom(name):
			results[name] = s.compared(meaning)
		default:
			results[s.Name] = s.compared(meaning)
		}
	}
	return results, nil
}

// compared is the setting's Value, if it has that meaning.
func (s Setting) compared(meaning string) Value {
	v := Value{Meaning: fmt.Sprintf("%.8x", sha256.Sum256([]byte(meaning)))}
	if !Custom(s.Name) {
		v.Text = "'" + s.Value + "'"
	}
	return v
}

// ReadResults is Read and Server.Results.
func ReadResults(ctx context.Context, q Querier) (Results, error) {
	all, err := Read(ctx, q)
	if err != nil {
		return nil, err
	}
	return all.Results(ctx, q)
}

var charset = regexp.MustCompile(`\.[^@]*`)

func (s Setting) meaning(value string) string {
	switch {
	case s.Name == "search_path":
		return strings.Join(pgname.Names(value), "\x00")
	case s.Name == "DateStyle":
		return dateStyle(value)
	case s.Name == "default_text_search_config":
		return strings.TrimPrefix(value, "pg_catalog.")
	case s.Name == "timezone_abbreviations":
		return cmp.Or(value, "Default")
	case strings.HasPrefix(s.Name, "lc_"):
		if value = charset.ReplaceAllString(value, ""); value == "" || value == "POSIX" || s.Name == "lc_messages" && strings.HasPrefix(value, "en_") {
			return "C"
		}
	}
	return s.canonical(value)
}

func dateStyle(value string) string {
	style, order := "iso", ""
	for _, word := range pgname.Names(value) {
		switch {
		case word == "dmy" || word == "mdy" || word == "ymd":
			order = word
		case strings.HasPrefix(word, "euro"):
			order = "dmy"
		case word == "us" || strings.HasPrefix(word, "noneuro"):
			order = "mdy"
		case word == "german":
			style, order = word, cmp.Or(order, "dmy")
		default:
			style = word
		}
	}
	return style + cmp.Or(order, "mdy")
}

// same also holds for a time zone that two releases of its rules describe differently.
func (v Value) same(other Value) bool {
	return v.Meaning == other.Meaning || v.Text == other.Text && strings.Contains(v.Text, "/")
}

// Difference is a setting that changes results, and is not the same on all servers.
type Difference struct {
	Name string
	On   []string // for each server, in words; equal where the meaning is
}

// Fix says what to do about it.
func (d Difference) Fix() string {
	return fmt.Sprintf("Give all nodes one value: mtmctl config set %s=VALUE", pgname.Fold(d.Name))
}

// Compare lists the differences, by name.
func Compare(servers []Results) (all []Difference) {
	names := Results{}
	for _, r := range servers {
		maps.Copy(names, r)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		d, seen := Difference{Name: name}, []Value(nil)
		for _, r := range servers {
			at := slices.IndexFunc(seen, r[name].same)
			if at < 0 {
				at, seen = len(seen), append(seen, r[name])
			}
			text := seen[at].Text
			if seen[at] == (Value{}) {
				text = "the default"
			} else if text == "" || slices.ContainsFunc(seen[:at], func(v Value) bool { return v.Text == text }) {
				text = fmt.Sprintf("value %c", 'A'+at)
			}
			d.On = append(d.On, text)
		}
		if len(seen) > 1 {
			all = append(all, d)
		}
	}
	return all
}
