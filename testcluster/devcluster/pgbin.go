package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"syscall"

	"mtm/internal/pg/pgversion"
)

// FindPgBin gives the directory with PostgreSQL's server programs: $MTM_PG_BIN, else the newest supported version
// where Debian, Red Hat and Homebrew put them, else the one whose pg_ctl is in PATH.
func FindPgBin() (string, error) {
	if dir := os.Getenv("MTM_PG_BIN"); dir != "" {
		return dir, nil
	}
	type found struct {
		dir   string
		major int
	}
	var all []found
	for _, pattern := range []string{"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin", "/opt/homebrew/opt/postgresql@*/bin"} {
		dirs, _ := filepath.Glob(pattern)
		for _, dir := range dirs {
			major, err := strconv.Atoi(regexp.MustCompile(`(\d+)/bin$`).FindStringSubmatch(dir)[1])
			if _, e := os.Stat(filepath.Join(dir, "initdb")); e == nil && err == nil && pgversion.Supports(major) {
				all = append(all, found{dir, major})
			}
		}
	}
	sort.Slice(all, func(i, j int) bool { return all[i].major > all[j].major })
	if len(all) > 0 {
		return all[0].dir, nil
	}
	if path, err := exec.LookPath("pg_ctl"); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil {
			return filepath.Dir(path), nil
		}
	}
	return "", fmt.Errorf("no PostgreSQL %s found (looked at $MTM_PG_BIN, /usr/lib/postgresql/*/bin and PATH): "+
		"install it (Debian: apt-get install postgresql), or specify its bin directory with --pg-bin", pgversion.Range)
}

// pgVersion asks the server program in dir for its version, as the user that will run it: "15.18", 15.
func pgVersion(ctx context.Context, dir string, cred *syscall.Credential) (text string, major int, err error) {
	cmd := exec.CommandContext(ctx, filepath.Join(dir, "postgres"), "--version")
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: cred}
	out, err := cmd.Output()
	if err != nil {
		fix := "give the directory that holds initdb and postgres"
		if errors.Is(err, os.ErrPermission) && cred != nil {
			fix = "PostgreSQL runs as the user postgres, who must be able to read that directory and all above it"
		}
		return "", 0, fmt.Errorf("no PostgreSQL in %s: %w (%s)", dir, err, fix)
	}
	m := regexp.MustCompile(`\(PostgreSQL\) (\d[^ \n]*)`).FindStringSubmatch(string(out))
	if m == nil {
		return "", 0, fmt.Errorf("%s/postgres: version %q is not understood", dir, strings.TrimSpace(string(out)))
	}
	return m[1], pgversion.Parse(m[1]).Major(), nil
}

// MajorVersion is that of the server program in dir.
func MajorVersion(ctx context.Context, dir string) (int, error) {
	_, major, err := pgVersion(ctx, dir, nil)
	return major, err
}

// postgresUser is whom PostgreSQL runs as: nil (ourselves), or, when we are root, the user postgres.
func postgresUser() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, fmt.Errorf("PostgreSQL refuses to run as root, and there is no user postgres to run it as: %w "+
			"(adduser --system postgres, or start the cluster as an ordinary user)", err)
	}
	uid, err1 := strconv.ParseUint(u.Uid, 10, 32)
	gid, err2 := strconv.ParseUint(u.Gid, 10, 32)
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("user postgres: %w", err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// mayEnter checks that PostgreSQL's user can reach dir.
func mayEnter(ctx context.Context, dir string, cred *syscall.Credential) error {
	if cred == nil {
		return nil
	}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", `cd "$1"`, "sh", dir)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: cred}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("the user postgres cannot reach %s, the location for PostgreSQL's data: %s "+
			"(choose a directory under /tmp or /var/tmp, or make its parent directories searchable: chmod o+x)", dir, strings.TrimSpace(string(out)))
	}
	return nil
}
