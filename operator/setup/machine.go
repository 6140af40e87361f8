package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"mtm/internal/network/cert"
	"mtm/logrep/conninfo"
)

// Defaults of Options. The units in packaging use the same.
const (
	DefaultConfig = "/etc/mtm/mtmd.toml"
	DefaultUser   = "mtm"
)

// Options says how to set up this machine.
type Options struct {
	Bundle    *Bundle // nil: the configuration and the certificate are there already
	Config    string  // absolute path of mtmd.toml
	User      string  // of the operating system, who runs mtmd
	Server    Server
	NoRestart bool   // leave restarting PostgreSQL and starting mtmd to the operator
	NextXID   uint64 // a new server skips the transaction IDs before it
}

// Machine is the plan for this machine. Close it after use.
type Machine struct {
	*Plan
	Name    string // "node-1" or "referee"
	Cluster string

	o      Options
	config *configFile
	pg     *postgres
}

// Inspect finds what this machine lacks, and changes nothing.
func Inspect(ctx context.Context, o Options) (*Machine, error) {
	m := &Machine{Plan: newPlan(), o: o}
	if err := action(m.inspect).run(ctx); err != nil {
		m.Close(ctx)
		return nil, err
	}
	return m, nil
}

// Close ends the connection to PostgreSQL.
func (m *Machine) Close(ctx context.Context) {
	if m.pg != nil {
		_ = m.pg.conn.Close(ctx)
	}
}

func (m *Machine) inspect(ctx context.Context) (err error) {
	if err := m.planUser(); err != nil {
		return err
	}
	if m.config, err = readConfig(m.o.Config); err != nil {
		return err
	}
	inUse := m.config.name() != ""
	if b := m.o.Bundle; b != nil {
		if err := m.config.complete(m.Plan, b, m.o.Server.conninfo()); err != nil {
			return err
		}
		if err := m.planCertificate(b); err != nil {
			return err
		}
	} else if m.config.name() == "" {
		return refuse("%s does not configure a node or a referee: name this machine's bundle, which mtmctl cert bundle makes", m.o.Config)
	}
	m.Name, m.Cluster = m.config.name(), cmp.Or(m.config.values["cluster"], defaultCluster)
	if !m.config.isReferee() {
		if err := m.surveyPostgres(ctx); err != nil {
			return err
		}
		if err := m.planRules(inUse); err != nil {
			return err
		}
	}
	m.planConfig()
	m.planDataDir()
	m.checks = append(m.checks, m.checkConfig)
	if !m.config.isReferee() {
		if err := m.planPostgres(ctx); err != nil {
			return err
		}
	}
	m.planService(ctx)
	return nil
}

func (m *Machine) planUser() error {
	owner, err := lookupAccount(m.o.User)
	if uid := os.Geteuid(); uid != 0 && (err != nil || owner.uid != uid) {
		return refuse("run setup as root, or name your own user with --user and a file that you can write with --config")
	}
	if _, unknown := errors.AsType[user.UnknownUserError](err); unknown {
		m.addCommand(KindUser, "system user "+m.o.User,
			"useradd", "--system", "--user-group", "--home-dir", defaultDataDir, "--shell", "/usr/sbin/nologin", "--", m.o.User)
		return nil
	}
	return err
}

// owned is an action that needs mtmd's user, who may not exist when it is planned.
func (m *Machine) owned(f func(owner *account) error) action {
	return plain(func() error {
		owner, err := lookupAccount(m.o.User)
		if err != nil {
			return err
		}
		return f(owner)
	})
}

func (m *Machine) writePrivate(path string, text []byte) action {
	return m.owned(func(owner *account) error { return replaceFile(path, text, 0o600, owner) })
}

// planCertificate installs the bundle's certificate, unless the machine has a later one.
func (m *Machine) planCertificate(b *Bundle) error {
	files := cert.Files{CA: m.config.file("tls_ca"), Cert: m.config.file("tls_cert"), Key: m.config.file("tls_key")}
	offered, err := parseCertificate([]byte(b.Cert))
	if err != nil {
		return err
	}
	switch ca, err := os.ReadFile(files.CA); {
	case errors.Is(err, os.ErrNotExist):
		m.add(KindFile, files.CA, "install the cluster's certificate authority", m.writePrivate(files.CA, []byte(b.CA)))
	case err != nil:
		return err
	case !strings.Contains(withoutSpace(string(ca)), withoutSpace(b.CA)):
		return refuse("%s is another certificate authority than the bundle's, and the nodes would refuse each other: "+
			"make the bundle in the cluster's certificate directory. To replace the authority, remove that file first", files.CA)
	}
	if name, _, err := files.Owner(); err == nil && name == b.name() {
		if have, err := readCertificate(files.Cert); err == nil && have.NotBefore.After(offered.NotBefore) {
			m.keep("%s: it is newer than the bundle's certificate", files.Cert)
			return nil
		}
	}
	if !hasContent(files.Key, []byte(b.Key)) {
		m.add(KindFile, files.Key, "install the private key", m.writePrivate(files.Key, []byte(b.Key)))
	}
	if !hasContent(files.Cert, []byte(b.Cert)) {
		m.add(KindFile, files.Cert, "install the certificate of "+b.name(), m.writePrivate(files.Cert, []byte(b.Cert)))
	}
	return nil
}

func withoutSpace(text string) string { return strings.Join(strings.Fields(text), "") }

func (m *Machine) planConfig() {
	c := m.config
	if len(c.added) == 0 {
		return
	}
	shown := slices.Clone(c.lines)
	secret := slices.Index(c.added, "postgres")
	if secret >= 0 {
		shown[secret] = fmt.Sprintf(`postgres = "%s user=%s dbname=%s password=********"`, m.o.Server.conninfo(), role, conninfo.Quote(m.o.Bundle.Database))
	}
	switch {
	case c.text == nil:
		m.add(KindFile, c.path, "create", m.writePrivate(c.path, c.completed()), shown...)
	case secret >= 0:
		m.add(KindFile, c.path, "add settings, and let only "+m.o.User+" read the file", m.writePrivate(c.path, c.completed()), shown...)
	default:
		m.add(KindFile, c.path, "add settings", plain(func() error { return editFile(c.path, c.text, c.completed()) }), shown...)
	}
}

func (m *Machine) planDataDir() {
	dir := m.config.file("data_dir")
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return
	}
	m.add(KindFile, dir, "create the data directory", m.owned(func(owner *account) error {
		if err := makeDirs(filepath.Dir(dir)); err != nil {
			return err
		}
		// It gets its name last, so that a directory that exists has the right owner.
		fresh, err := os.MkdirTemp(filepath.Dir(dir), ".mtm-setup-*")
		if err != nil {
			return err
		}
		if err = os.Chown(fresh, owner.uid, owner.gid); err == nil {
			err = os.Rename(fresh, dir)
		}
		if err != nil {
			_ = os.Remove(fresh)
		}
		return err
	}))
}
