package programs

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// Program is an application that scripts/deps.sh unpacks.
type Program struct {
	Name string

	creation  string                            // the options of CREATE DATABASE that it requires
	configure func(*Site) error                 // prepares a new site; may be nil
	installer func(*Site) (commands [][]string) // fills an empty database
}

// root is where the program's packages are unpacked.
func (p Program) root(ctx context.Context) (string, error) {
	tools := os.Getenv("MTM_TOOLS")
	if tools == "" {
		source, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
		if err != nil {
			return "", fmt.Errorf("find the source tree: %w", err)
		}
		tools = filepath.Join(strings.TrimSpace(string(source)), ".cache", "tools")
	}
	root, err := filepath.EvalSymlinks(filepath.Join(tools, "programs", strings.ToLower(p.Name)))
	if err != nil {
		return "", fmt.Errorf("%s is not unpacked (run scripts/deps.sh programs): %w", p.Name, err)
	}
	return root, nil
}

// Check returns an error if the program is not unpacked.
func (p Program) Check(ctx context.Context) error {
	_, err := p.root(ctx)
	return err
}

// Database is the name of the program's database, and of the ordinary role that owns it.
func (p Program) Database() string { return strings.ToLower(p.Name) }

// CreateDatabase creates the database and its owner through a superuser's URL.
func (p Program) CreateDatabase(ctx context.Context, superuser string) error {
	name := pgx.Identifier{p.Database()}.Sanitize()
	conn, err := pgx.Connect(ctx, superuser)
	if err != nil {
		return fmt.Errorf("create the database of %s: %w", p.Name, err)
	}
	defer conn.Close(ctx) //nolint:errcheck // its work is committed
	for _, sql := range []string{"CREATE ROLE " + name + " LOGIN", "CREATE DATABASE " + name + " OWNER " + name + " " + p.creation} {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// Site is a program that is configured for one server.
type Site struct {
	Program
	root, dir  string
	host, port string
	env        []string // of its processes, which inherit nothing else
}

// NewSite configures the program in the empty directory dir, for its database on the server of a URL. The owner must need no password.
func (p Program) NewSite(ctx context.Context, dir, server string) (*Site, error) {
	root, err := p.root(ctx)
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(server)
	if err != nil {
		return nil, fmt.Errorf("configure %s: %w", p.Name, err)
	}
	s := &Site{Program: p, root: root, dir: dir, host: u.Hostname(), port: u.Port()}
	s.env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir, "LANG=C.UTF-8",
		"LD_LIBRARY_PATH=" + s.files("usr/lib/*-linux-gnu", "lib/*-linux-gnu", "usr/lib/bacula"),
		"PGHOST=" + s.host, "PGPORT=" + s.port, "PGUSER=" + p.Database(), "PGDATABASE=" + p.Database(),
	}
	if p.configure != nil {
		if err := p.configure(s); err != nil {
			return nil, fmt.Errorf("configure %s: %w", p.Name, err)
		}
	}
	return s, nil
}

// Install runs the program's installer.
func (s *Site) Install(ctx context.Context) error {
	for _, words := range s.installer(s) {
		if out, err := s.command(ctx, words...).CombinedOutput(); err != nil {
			return fmt.Errorf("install %s: %s: %w\n%s", s.Name, strings.Join(words, " "), err, tail(out))
		}
	}
	return nil
}

// command runs in the site's directory, and ends with this process at the latest.
func (s *Site) command(ctx context.Context, words ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// files returns the paths below the root that match the patterns, separated by colons.
func (s *Site) files(patterns ...string) string {
	var all []string
	for _, pattern := range patterns {
		found, _ := filepath.Glob(filepath.Join(s.root, pattern)) // fails only for a bad pattern
		all = append(all, found...)
	}
	return strings.Join(all, ":")
}

// write creates a file in the site's directory.
func (s *Site) write(name, text string) error {
	path := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o600)
}

// tail is the end of a program's output.
func tail(out []byte) []byte { return out[max(0, len(out)-3000):] }
