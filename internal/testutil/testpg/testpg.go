// Package testpg runs a PostgreSQL server for the tests of one package, and says where tests keep their data. Only tests import it.
// Tests that need mtmd use package testcluster.
package testpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/goleak"
)

// startWait bounds a start, crash recovery included.
const startWait = 2 * time.Minute

// Server is a PostgreSQL on loopback, with the superuser postgres.
type Server struct {
	Dir     string // holds its socket, its directory "data" and its file "log"
	Port    int
	Version int // major

	Settings []string // "key=value"
	HBA      string   // pg_hba.conf; "" trusts everybody

	cmd    *exec.Cmd
	exited chan struct{}
}

// Main starts the servers, calls setUp unless it is nil, runs the package's tests, checks for leaked goroutines and exits.
// With MTM_PG_LOG set, it prints the servers' logs after a failure.
func Main(m *testing.M, setUp func() error, servers ...*Server) {
	if err := run(m, setUp, servers); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M, setUp func() error, servers []*Server) (err error) {
	for _, s := range servers {
		if s.Dir, err = os.MkdirTemp(MemoryDir(), "mtm-pg-"); err != nil {
			return err
		}
		defer func() {
			s.Stop()
			if err != nil && os.Getenv("MTM_PG_LOG") != "" {
				err = fmt.Errorf("%w\n%s", err, s.log())
			}
			err = errors.Join(err, os.RemoveAll(s.Dir))
		}()
		if err := s.create(); err != nil {
			return err
		}
	}
	if setUp != nil {
		if err := setUp(); err != nil {
			return err
		}
	}
	if m.Run() != 0 {
		return errors.New("tests have failed")
	}
	for _, s := range servers {
		s.Stop()
	}
	return goleak.Find()
}

// New starts a server that is removed when the test ends.
func New(t testing.TB, settings ...string) *Server {
	t.Helper()
	dir, err := os.MkdirTemp(MemoryDir(), "mtm-pg-")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Dir: dir, Settings: settings}
	t.Cleanup(func() {
		if s.Stop(); t.Failed() {
			log := s.log()
			t.Log(log[max(0, len(log)-logTail):])
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	if err := s.create(); err != nil {
		t.Fatal(err)
	}
	return s
}

// logTail is how many bytes of its log such a server prints after a failure.
const logTail = 4 << 10

func (s *Server) data() string { return filepath.Join(s.Dir, "data") }

func (s *Server) log() string {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "log")) // there is none before the first start
	return string(text)
}

func (s *Server) create() error {
	if err := Chown(s.Dir); err != nil {
		return err
	}
	initdb, err := s.command("initdb", "-D", s.data(), "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
	if err != nil {
		return err
	}
	if out, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb (MTM_PG_BIN names its directory): %w\n%s", err, out)
	}
	version, err := os.ReadFile(filepath.Join(s.data(), "PG_VERSION"))
	if err != nil {
		return err
	}
	if s.Version, err = strconv.Atoi(strings.TrimSpace(string(version))); err != nil {
		return err
	}
	if s.Port, err = freePort(); err != nil {
		return err
	}
	if err := s.configure(); err != nil {
		return err
	}
	return s.Start()
}

func (s *Server) configure() error {
	conf := fmt.Sprintf("port=%d\nlisten_addresses='127.0.0.1'\nunix_socket_directories='%s'\n", s.Port, s.Dir)
	for _, setting := range s.Settings {
		conf += setting + "\n"
		if slots, ok := strings.CutPrefix(setting, "max_replication_slots="); ok && s.Version >= 18 { // before 18 it bounds origins too
			conf += "max_active_replication_origins=" + slots + "\n"
		}
	}
	path := filepath.Join(s.data(), "postgresql.conf")
	defaults, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, append(defaults, conf...), 0o600); err != nil || s.HBA == "" {
		return err
	}
	return os.WriteFile(filepath.Join(s.data(), "pg_hba.conf"), []byte(s.HBA), 0o600)
}

// Start starts a server that was stopped, and returns when it accepts connections.
func (s *Server) Start() (err error) {
	log, err := os.OpenFile(filepath.Join(s.Dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	cmd, err := s.command("postgres", "-D", s.data())
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr.Pdeathsig = log, log, syscall.SIGQUIT
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	s.cmd, s.exited = cmd, exited
	go func() {
		_ = cmd.Wait() // its log says how it ended
		close(exited)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), startWait)
	defer cancel()
	for {
		conn, err := pgconn.Connect(ctx, s.DSN("postgres"))
		if err == nil {
			return conn.Close(ctx)
		}
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-exited:
		case <-ctx.Done():
		}
		return fmt.Errorf("PostgreSQL did not start: %w\n%s", err, s.log())
	}
}

// Stop ends the server at once, as a crash would.
func (s *Server) Stop() {
	if s.cmd != nil {
		_ = s.cmd.Process.Signal(syscall.SIGQUIT) // it may have ended
		<-s.exited
	}
}

// DSN is the superuser's connection string for a database.
func (s *Server) DSN(database string) string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=%s sslmode=disable", s.Port, database)
}

// HasSetting reports whether the server's version knows a setting with that value.
func (s *Server) HasSetting(name, value string) bool {
	return s.Exec("postgres", "ALTER SYSTEM SET "+name+" = "+value, "ALTER SYSTEM RESET "+name) == nil
}

// Exec runs each script in the same new session of a database.
func (s *Server) Exec(database string, scripts ...string) (err error) {
	ctx := context.Background()
	conn, err := pgconn.Connect(ctx, s.DSN(database))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	for _, script := range scripts {
		if err := conn.Exec(ctx, script).Close(); err != nil {
			return fmt.Errorf("%.200s: %w", script, err)
		}
	}
	return nil
}

func (s *Server) command(program string, args ...string) (*exec.Cmd, error) {
	cred, err := postgresUser()
	cmd := exec.Command(Program(program), args...)
	cmd.Dir, cmd.SysProcAttr = s.Dir, &syscall.SysProcAttr{Credential: cred, Setpgid: true}
	return cmd, err
}
