package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mtm/internal/testutil/releases"
)

// This file records the statements by which a release installs schema mtm. A dump would lose what they write directly into the catalogs.

// statementLog makes a server log each statement to log/statements.json.
var statementLog = []string{"logging_collector=on", "log_destination=jsonlog", "log_filename=statements.log", "log_rotation_size=0", "log_statement=all"}

func (m *maker) install(ctx context.Context) error {
	if err := m.mtmctl(ctx, "init-cluster", "--dev", m.cluster.Dir(), "--cluster", m.cluster.Name()); err != nil {
		return err
	}
	if err := m.cluster.WaitStatus(ctx, "online", 1, 2); err != nil {
		return err
	}
	log, err := os.Open(filepath.Join(m.cluster.NodeInfo(ctx, 1).PgData, "log", "statements.json"))
	if err != nil {
		return err
	}
	script, err := installation(log)
	if err := errors.Join(err, log.Close()); err != nil {
		return err
	}
	return m.save(releases.InstallSQL, script)
}

// logEntry is a line of PostgreSQL's jsonlog.
type logEntry struct {
	PID     int    `json:"pid"`
	Message string `json:"message"`
	Detail  string `json:"detail"`
}

var (
	loggedStatement = regexp.MustCompile(`^(?:statement|execute [^:]*): `)
	loggedParameter = regexp.MustCompile(`(\$\d+) = (NULL|'(?:[^']|'')*')`)
	placeholder     = regexp.MustCompile(`\$\d+`)
)

// statement returns the SQL that e logs, with its parameters in place. It is empty if e logs something else.
func (e logEntry) statement() string {
	prefix := loggedStatement.FindString(e.Message)
	if prefix == "" {
		return ""
	}
	values := map[string]string{}
	for _, p := range loggedParameter.FindAllStringSubmatch(e.Detail, -1) {
		values[p[1]] = p[2]
	}
	return placeholder.ReplaceAllStringFunc(e.Message[len(prefix):], func(name string) string {
		if value, bound := values[name]; bound {
			return value
		}
		return name
	})
}

// installation returns the first committed transaction in the log that creates schema mtm.
func installation(log io.Reader) (string, error) {
	open := map[int][]string{} // each process's statements since its last BEGIN
	for entries := json.NewDecoder(log); ; {
		var e logEntry
		if err := entries.Decode(&e); err != nil {
			return "", fmt.Errorf("looking for the installation in PostgreSQL's log: %w", err)
		}
		sql := e.statement()
		switch lower := strings.ToLower(sql); {
		case sql == "":
		case strings.HasPrefix(lower, "begin"):
			open[e.PID] = []string{sql}
		case lower == "commit" && slices.ContainsFunc(open[e.PID], createsSchema):
			return strings.Join(append(open[e.PID], sql), "\n;\n") + ";\n", nil
		default:
			open[e.PID] = append(open[e.PID], sql)
		}
	}
}

func createsSchema(sql string) bool { return strings.Contains(sql, "\nCREATE SCHEMA mtm;") }
