package setup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/movein"
	"mtm/internal/pg/pgversion"
	"mtm/logrep/conninfo"
	"mtm/sql/schema"
)

// Defaults of Server.
const (
	DefaultHost      = "/var/run/postgresql"
	DefaultPort      = 5432
	DefaultSuperuser = "postgres"
)

const (
	connectTimeout = 30 * time.Second
	// loginTimeout is how long PostgreSQL may take to load pg_hba.conf, or to accept connections after a restart.
	loginTimeout = 30 * time.Second
)

// Server says how to reach the local PostgreSQL. A zero Host or Port is that of mtmd's configuration, or the default.
type Server struct {
	Host      string // directory of the socket, or a host
	Port      uint16
	Superuser string // root connects as the system user of that name, if there is one
}

func (s Server) conninfo() string {
	return fmt.Sprintf("host=%s port=%d", conninfo.Quote(cmp.Or(s.Host, DefaultHost)), cmp.Or(s.Port, DefaultPort))
}

// postgres plans the changes to the local server.
type postgres struct {
	*Plan
	conn          *pgx.Conn
	superuser     string
	system        *account        // the superuser's; nil: there is none
	mtmd          *pgx.ConnConfig // how mtmd connects
	address       Server          // how setup does
	server        movein.Server
	database      *schema.Facts // of the one to replicate; nil: it does not exist
	awaitsRestart bool          // which is left to the operator
}

func isSocket(host string) bool { return strings.HasPrefix(host, "/") }

// parseAsService reads a connection string as mtmd will: with its user's password file, and without the operator's libpq variables.
func parseAsService(conninfo, name string) (*pgx.ConnConfig, error) {
	for _, variable := range os.Environ() {
		if key, value, _ := strings.Cut(variable, "="); strings.HasPrefix(key, "PG") {
			_ = os.Unsetenv(key)
			defer func() { _ = os.Setenv(key, value) }()
		}
	}
	home := defaultDataDir
	if u, err := user.Lookup(name); err == nil {
		home = u.HomeDir
	}
	_, _ = os.Setenv("PGPASSFILE", filepath.Join(home, ".pgpass")), os.Setenv("PGUSER", name)
	defer func() { _, _ = os.Unsetenv("PGPASSFILE"), os.Unsetenv("PGUSER") }()
	return pgx.ParseConfig(conninfo)
}

// surveyPostgres connects, and reads what the plans depend on.
func (m *Machine) surveyPostgres(ctx context.Context) error {
	mtmd, err := parseAsService(m.config.values["postgres"], m.o.User)
	if err != nil || m.config.values["postgres"] == "" { // the error could quote the password
		return refuse("%s: setting postgres is missing, or is not a valid connection string", m.o.Config)
	}
	mtmd.Database = cmp.Or(mtmd.Database, mtmd.User)
	server := m.o.Server
	if server.Port != 0 && server.Port != mtmd.Port || isSocket(server.Host) && isSocket(mtmd.Host) && server.Host != mtmd.Host {
		return refuse("%s: setting postgres names another server (%s, port %d) than --pg-host and --pg-port: change it, or omit them", m.o.Config, mtmd.Host, mtmd.Port)
	}
	if server.Port = mtmd.Port; server.Host == "" && isSocket(mtmd.Host) {
		server.Host = mtmd.Host
	}
	pg := &postgres{Plan: m.Plan, superuser: server.Superuser, mtmd: mtmd, address: server}
	pg.system, _ = lookupAccount(server.Superuser)
	if pg.conn, err = pg.connect(ctx, "postgres"); err != nil {
		return fmt.Errorf("%w: %w\nStart it, or name it with --pg-host, --pg-port and --pg-user; PGPASSWORD applies", ErrConnect, err)
	}
	m.pg = pg
	if err := pg.checkServer(ctx); err != nil {
		return err
	}
	if pg.server, err = movein.Read(ctx, pg.conn, mtmd.Database, mtmd.User); err != nil {
		return err
	}
	if err := pg.server.ReadFiles(ctx, pg.conn); err != nil {
		return err
	}
	for _, r := range pg.server.Rules {
		if r.Problem != "" {
			return refuse("%s, line %d: %s", r.File, r.Line, r.Problem)
		}
	}
	return pg.readDatabase(ctx)
}

func (m *Machine) planPostgres(ctx context.Context) error {
	pg := m.pg
	restart, err := pg.planSettings(ctx)
	if err != nil {
		return err
	}
	if err := pg.planRole(ctx, slices.Contains(m.config.added, "postgres")); err != nil {
		return err
	}
	pg.planDatabase()
	if err := pg.planHBA(ctx); err != nil {
		return err
	}
	if err := pg.planPort(ctx); err != nil {
		return err
	}
	m.checks = append(m.checks, m.checkLogin)
	switch behind, err := pg.isBehind(ctx, m.o.NextXID); {
	case err != nil:
		return err
	case behind:
		return pg.planRestart(ctx, m.o.NoRestart, m.o.NextXID)
	case restart:
		return pg.planRestart(ctx, m.o.NoRestart, 0)
	}
	return nil
}

func (pg *postgres) connect(ctx context.Context, database string) (conn *pgx.Conn, err error) {
	config, err := pgx.ParseConfig(pg.address.conninfo() + " dbname=" + conninfo.Quote(database) + " user=" + conninfo.Quote(pg.superuser))
	if err != nil {
		return nil, err
	}
	config.ConnectTimeout = connectTimeout
	// Database postgres may be the replicated one, where direct connections are read-only by default.
	config.RuntimeParams = map[string]string{"application_name": "mtm_setup", "default_transaction_read_only": "off", "search_path": "pg_catalog"}
	err = pg.system.act(func() error {
		conn, err = pgx.ConnectConfig(ctx, config)
		return err
	})
	return conn, err
}

func (pg *postgres) checkServer(ctx context.Context) error {
	var version pgversion.Number
	var superuser, standby bool
	err := pg.conn.QueryRow(ctx, `SELECT current_setting('server_version_num')::int, current_setting('is_superuser')::bool, pg_is_in_recovery()`).
		Scan(&version, &superuser, &standby)
	switch {
	case err != nil:
		return err
	case !pgversion.Supports(version.Major()):
		return refuse("this is PostgreSQL %d: mtm needs %s", version.Major(), pgversion.Range)
	case !superuser:
		return refuse("role %s is not a superuser: name one with --pg-user", pg.superuser)
	case standby:
		return refuse("this PostgreSQL is a standby: a node needs a primary of its own")
	}
	return nil
}

func (pg *postgres) exec(sql string) action {
	return func(ctx context.Context) error {
		_, err := pg.conn.Exec(ctx, sql)
		return err
	}
}

func (pg *postgres) addSQL(sql, comment string) {
	pg.add(KindSQL, "PostgreSQL", sql+comment, pg.exec(sql))
}

func (pg *postgres) planDatabase() {
	if pg.database != nil {
		return
	}
	// The nodes must sort text alike, whatever locale each server was created with.
	pg.addSQL("CREATE DATABASE "+pgx.Identifier{pg.mtmd.Database}.Sanitize()+" TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER libc LOCALE 'C.UTF-8'", "")
}

func (pg *postgres) planRestart(ctx context.Context, byOperator bool, skipTo uint64) error {
	var configFile string
	if err := pg.conn.QueryRow(ctx, `SHOW config_file`).Scan(&configFile); err != nil {
		return err
	}
	cgroup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pg.conn.PgConn().PID()))
	words := restartCommand(configFile, string(cgroup))
	if pg.awaitsRestart = byOperator || words == nil; skipTo != 0 {
		return pg.planSkip(ctx, words, skipTo)
	}
	if !pg.awaitsRestart {
		pg.addCommand(KindRestart, "PostgreSQL", words...)
	} else if words != nil {
		pg.leave("restart PostgreSQL: %s", strings.Join(words, " "))
	} else {
		pg.leave("restart PostgreSQL")
	}
	return nil
}

// checkLogin connects as mtmd will.
func (m *Machine) checkLogin(ctx context.Context) error {
	owner, err := lookupAccount(m.o.User)
	if err != nil {
		return err
	}
	m.pg.mtmd.ConnectTimeout = connectTimeout
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(loginTimeout); ; <-tick.C {
		err := owner.act(func() error {
			conn, err := pgx.ConnectConfig(ctx, m.pg.mtmd)
			if err != nil {
				return err
			}
			return conn.Close(ctx)
		})
		if err == nil {
			return nil
		} else if ctx.Err() != nil || time.Now().After(end) || !m.Disrupts() {
			return fmt.Errorf("mtmd cannot log in with setting postgres of %s: %w. Correct that or pg_hba.conf, and repeat the command", m.o.Config, err)
		}
	}
}

// Configure gives the server of conn, a superuser's, the settings that a node needs from its next start, and mtmd's role with that password.
func Configure(ctx context.Context, conn *pgx.Conn, password string) error {
	pg := &postgres{Plan: newPlan(), conn: conn, mtmd: &pgx.ConnConfig{}}
	pg.mtmd.User, pg.mtmd.Password = role, password
	if err := pg.checkServer(ctx); err != nil {
		return err
	}
	if _, err := pg.planSettings(ctx); err != nil {
		return err
	}
	if err := pg.planRole(ctx, true); err != nil {
		return err
	}
	return pg.Apply(ctx, func(string) {})
}
