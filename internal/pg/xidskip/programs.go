package xidskip

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

var (
	ownSlot      = regexp.MustCompile(`^mtm(_|$)`)
	listedName   = regexp.MustCompile(`hex = "([0-9a-f]+)"`)
	configOption = regexp.MustCompile(`"(?:--)?config[-_]file=([^"]+)"`)
)

// AsLastStarted fills in Bin and Config, where they are empty, from the command line that the server has recorded.
func (s Server) AsLastStarted() Server {
	line, err := os.ReadFile(filepath.Join(s.Data, "postmaster.opts"))
	if err != nil { // it has never run
		return s
	}
	if program, _, _ := strings.Cut(string(line), ` "`); s.Bin == "" && filepath.IsAbs(program) {
		s.Bin = filepath.Dir(program)
	}
	if match := configOption.FindSubmatch(line); match != nil && s.Config == "" {
		s.Config = string(match[1])
	}
	return s
}

// freeze freezes the rows of all databases. Single-user mode also enters those that allow no connections.
func (s Server) freeze(ctx context.Context) error {
	out, err := s.single(ctx, "template1", "SELECT encode(namesend(datname), 'hex') AS hex FROM pg_database WHERE datconnlimit <> -2")
	if err != nil {
		return err
	}
	for _, match := range listedName.FindAllStringSubmatch(out, -1) {
		name, err := hex.DecodeString(match[1])
		if err == nil {
			_, err = s.single(ctx, string(name), "VACUUM FREEZE")
		}
		if err != nil {
			return fmt.Errorf("freeze database %q: %w", name, err)
		}
	}
	return nil
}

// single runs one line of SQL in single-user mode.
func (s Server) single(ctx context.Context, database, sql string) (string, error) {
	args := []string{"--single", "-D", s.Data}
	if s.Config != "" {
		args = append(args, "-c", "config_file="+s.Config)
	}
	for _, setting := range []string{"data_directory=" + s.Data, "exit_on_error=on", "search_path=pg_catalog", "statement_timeout=0", "synchronous_commit=local"} {
		args = append(args, "-c", setting)
	}
	return s.run(ctx, sql+"\n", "postgres", append(args, "--", database)...)
}

// run gives the output of one of the server's programs. The end of ctx lets postgres shut down cleanly, and the others finish.
func (s Server) run(ctx context.Context, input, program string, args ...string) (string, error) {
	dir, err := os.Stat(s.Data)
	if err != nil {
		return "", err
	}
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(s.Bin, program), args...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr = "/", append(os.Environ(), "LC_ALL=C"), strings.NewReader(input), &said
	cmd.SysProcAttr, cmd.Cancel = &syscall.SysProcAttr{Setpgid: true}, nil
	if program == "postgres" {
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	}
	if owner, ok := dir.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		if owner.Uid == 0 {
			return "", errors.New("it belongs to root, so it is no data directory")
		}
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}
	}
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(said.Bytes()))
	}
	return string(out), nil
}
