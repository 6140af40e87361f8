package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mtm/admin/movein"
	"mtm/sql/schema"
)

const (
	defaultListen = "127.0.0.1:5433"
	rulesHeader   = "# Who may connect to mtmd's gateway, in the syntax of pg_hba.conf. \"systemctl reload mtmd\" reads it again.\n"
)

// readDatabase reads the database that is to be replicated, and lists what clients will find otherwise in the cluster.
func (pg *postgres) readDatabase(ctx context.Context) error {
	var exists bool
	if err := pg.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)`, pg.mtmd.Database).Scan(&exists); err != nil {
		return err
	}
	// planRules and planHBA deal with the others.
	found := slices.DeleteFunc(pg.server.Findings(movein.Gateway{}), func(f schema.CheckResult) bool { return f.Name != movein.CheckDatabases })
	if exists {
		conn, err := pg.connect(ctx, pg.mtmd.Database)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrConnect, err)
		}
		defer func() { _ = conn.Close(ctx) }()
		facts, err := schema.ReadFacts(ctx, conn)
		if pg.database = &facts; err != nil || facts.Installed != 0 {
			return err
		}
		found = append(found, schema.Differences(facts)...)
	}
	for _, f := range found {
		pg.Differences = append(pg.Differences, fmt.Sprintf("%s: %s. %s", f.Name, f.Detail, f.Fix))
	}
	return nil
}

// planRules gives the gateway rules of its own, since PostgreSQL sees all its clients as local. Those of a configuration that is in use are
// only proposed: they could lock out its clients.
func (m *Machine) planRules(inUse bool) error {
	c, server := m.config, m.pg.server
	if c.values["hba_file"] != "" || inUse && server.KeepsOut(movein.Gateway{Listen: cmp.Or(c.values["listen"], defaultListen)}) == "" {
		return nil
	}
	path := filepath.Join(filepath.Dir(c.path), "hba.conf")
	if _, chosen := c.values["hba_file"]; inUse || chosen {
		m.leave("the gateway admits clients that pg_hba.conf keeps out: review %s, name it as hba_file in %s, and reload mtmd", path, c.path)
	} else {
		c.setDefault("hba_file", path)
	}
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		m.keep("%s: the gateway's rules", path)
		return err
	}
	rules, detail := movein.Derived{Lines: movein.OpenRules}, "create; the server is new, so whoever knows a password may connect"
	if !m.pg.isNew() {
		server.TLS.ClientCAs = server.TLS.ClientCAs || c.values["client_tls_ca"] != ""
		rules = movein.Derive(server.Rules, server.TLS)
		detail = "create from pg_hba.conf; copy it to the machines that you add"
	}
	for _, note := range rules.Notes {
		m.leave("review %s: %s", path, note)
	}
	text := []byte(rulesHeader + strings.Join(rules.Lines, "\n") + "\n")
	m.add(KindFile, path, detail, plain(func() error { return replaceFile(path, text, 0o644, nil) }), rules.Lines...)
	return nil
}
